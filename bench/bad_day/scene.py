"""Defines a scene: a load or a fault, with its settings and the system that serves as its control."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from .settings import Settings
from .stores import Store, Valkey

Play = Callable[[Store], Awaitable[None]]


@dataclass(frozen=True)
class Scene:
    name: str
    description: str
    play: Play
    settings: Settings
    control: type[Store] | None


def scene(settings: Settings | None = None, control: type[Store] | None = Valkey) -> Callable[[Play], Scene]:
    """Turns a function into a scene, which has the function's name and docstring."""
    return lambda play: Scene(play.__name__.replace("_", "-"), play.__doc__ or "", play, settings or Settings(), control)
