"""The services that run on `ringleader.runtime`. No service imports another."""
