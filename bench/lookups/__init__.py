"""Suites that measure locators and hash functions."""
