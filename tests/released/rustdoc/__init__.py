"""Turns the rustdoc JSON of a workspace into a list of public items."""
