"""All scenes by name, in the order in which they run."""

from ..scene import Scene
from . import buffers, bulk, computation, machines, memory, replication, storms

MODULES = [machines, bulk, memory, buffers, computation, storms, replication]
SCENES = {item.name: item for module in MODULES for item in vars(module).values() if isinstance(item, Scene)}
