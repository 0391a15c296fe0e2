"""A helper that advances an ensemble's time while the console's timeline takes samples."""


def sampled(ensemble, past, seconds, each_second=lambda: None):
    for _ in range(seconds):
        each_second()
        ensemble.run(1000)
        past.take_sample()
    return past.samples()["samples"]
