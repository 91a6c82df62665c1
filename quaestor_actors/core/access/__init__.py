"""The rights of API tokens, and the part of each answer that a limited token may see."""
