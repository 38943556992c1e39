"""Every stated limit has a test at that limit. `stated.py` is the list."""
