"""The goals of commands, and whether members have reached them."""
