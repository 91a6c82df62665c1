"""The declarations of outputs that no single view builds."""
