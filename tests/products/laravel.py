"""Runs `laravel.php` with Debian's PHP and Laravel."""

from pathlib import Path

from kit.errors import Missing
from store import ROOT, debian

DELAYED, READY, RESERVED = "queues:default:delayed", "queues:default", "queues:default:reserved"


def command(work: Path) -> list[str]:
    """The command without its role. It ignores the system's configuration of PHP, so that unpacked packages work too."""
    programs = sorted(ROOT.glob("usr/bin/php[0-9].[0-9]*"))
    extensions = sorted(ROOT.glob("usr/lib/php/*/redis.so"))
    if not (programs and extensions and (ROOT / "usr/share/php/Illuminate/autoload.php").exists()):
        raise Missing("install Debian's php-cli, php-redis and php-laravel-framework, or unpack them into QUORATE_TEST_DEBIAN_ROOT")
    settings = [f"include_path={ROOT}/usr/share/php", f"extension_dir={extensions[-1].parent}", "memory_limit=-1",
                *(f"extension={name}" for name in ["ctype", "iconv", "intl", "mbstring", "posix", "tokenizer", "igbinary", "redis"])]
    return [*debian("php-cli", str(programs[-1].relative_to(ROOT))), "-n", *(f"-d{setting}" for setting in settings),
            str(Path(__file__).with_suffix(".php")), f"{work}/laravel"]
