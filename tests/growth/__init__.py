"""Splits and moves of real machines, as their clients see them."""
