"""The clock, the scheduler, and the values and streams of replies."""
