"""Runs the commands of the guides in docs/operate against the cluster that deploy.md creates."""
