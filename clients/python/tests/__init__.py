"""Tests of the client against nodes that are played; tests/clients/python.sh has real ones."""
