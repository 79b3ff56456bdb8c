# shellcheck shell=bash
# One set of flags for the Go programs of the tests, so that they share the compiled Kubernetes packages in Go's cache.
# Inlining and debug information only slow that build down, and so does the compiler's garbage collection.
export GOTOOLCHAIN=local CGO_ENABLED=0 GOGC=400
export GOFLAGS="-mod=readonly -trimpath '-gcflags=all=-l -dwarf=false'"
