#!/bin/sh
# Cargo compiles the workspace's crates through this script (.cargo/config.toml). A profile gives a library and its test binaries
# the same opt-level, but optimising a test binary takes longer than running it. Release builds pass through unchanged.
case " $* " in
*" -C opt-level="[12]" "*/debug/deps\ *)
  case " $* " in
  *" --test "* | *" --cfg test "*) exec "$@" -C opt-level=0 ;;
  esac
  ;;
esac
exec "$@"
