# No registry has these images. `make images` and the tests replace their names.
image: {registry: registry.example, tag: VERSION}
