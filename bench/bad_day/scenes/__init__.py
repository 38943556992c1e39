"""All scenes by name, in the order in which they run."""

from ..scene import Scene
from . import buffers, bulk, computation, machines, memory, replication, storms

MODULES = [machines, bulk, memory, buffers, computation, storms, replication]
ALL = [item for module in MODULES for item in vars(module).values() if isinstance(item, Scene)]
SCENES = {scene.name: scene for scene in ALL}
assert len(SCENES) == len(ALL), "two scenes have the same name"
