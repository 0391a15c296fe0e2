"""Feeds a console's timeline with samples."""


def sampled(ensemble, past, seconds, each_second=lambda: None):
    for _ in range(seconds):
        each_second()
        ensemble.run(1000)
        past.take_sample()
    return past.samples()["samples"]
