"""Rewrites the source of a Trio program to use the client for asyncio or for threads."""

import re

FLAVOURS = ("trio", "asyncio", "blocking")


def in_flavour(program: str, flavour: str) -> str:
    if flavour == "trio":
        return program
    program = re.sub(r"(?<![.\w])client\.(?=[A-Z]|connect)", f"client.{flavour}.", program)
    program = re.sub(r"testing\.ensemble\(.*?\)", rf"client.{flavour}.entered(\g<0>)", program)
    if flavour == "asyncio":
        return program
    program = program.replace("testing.Ensemble", "client.blocking.Ensemble")
    return re.sub(r"\b(await|async) ", "", program)
