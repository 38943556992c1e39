"""Tests that no acknowledged job disappears when a node fails or a worker disconnects."""
