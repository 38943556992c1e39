"""The reasons for which a suite ends early, and the exit code of a skipped suite."""

SKIPPED = 77


class Failed(Exception):
    """A check cannot continue."""


class Dead(Exception):
    """A process has exited unexpectedly."""


class Missing(Exception):
    """A required program is not installed."""
