# Containers: `make run` builds the image and starts three nodes. Everything else is `cargo` and `cargo xtask`.

# Docker where it is installed, else Podman.
ENGINE ?= $(shell command -v docker >/dev/null && echo docker || echo podman)
COMPOSE ?= $(shell command -v docker >/dev/null && echo docker compose || echo podman-compose)
# For example --build-arg RUNTIME=... for another base.
BUILD_FLAGS ?=
# Podman's own format of images has no health checks.
FORMAT = $(if $(findstring podman,$(ENGINE)),--format docker)
COMMIT = $(shell git --git-dir=.git rev-parse --verify HEAD 2>/dev/null)

.PHONY: image image-redis run stop clean

image:
	$(ENGINE) build $(FORMAT) --build-arg SOURCE_COMMIT=$(COMMIT) $(BUILD_FLAGS) --tag localhost/quorate --file packaging/container/Dockerfile .

# The image that replaces the images of Redis and Valkey.
image-redis: image
	$(ENGINE) build $(FORMAT) $(BUILD_FLAGS) --tag localhost/quorate:redis packaging/container/redis

run: image
	$(COMPOSE) up

stop:
	$(COMPOSE) stop

# Removes the nodes with their data.
clean:
	$(COMPOSE) down --volumes
