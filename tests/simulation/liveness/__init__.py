"""The run that checks liveness: faults that coord must survive, which never heal.

`plan` states the class of faults, and `run` what must hold under them.
"""
