#!/bin/sh
# Cargo compiles the workspace's crates through this script (.cargo/config.toml), for two settings that a profile cannot express. Release
# builds pass through unchanged.
case " $* " in
*" -C incremental="*)
  # An edit recompiles whole code generation units, so they must be small. A test binary stays optimised, since little of it is compiled again.
  case " $* " in
  *" -C opt-level="[12]" "*) exec "$@" -C codegen-units=256 ;;
  esac
  ;;
*" -C opt-level="[12]" "*/debug/build/*)
  # Optimising a whole test binary takes longer than running it.
  case " $* " in
  *" --test "* | *" --cfg test "*) exec "$@" -C opt-level=0 ;;
  esac
  ;;
esac
exec "$@"
