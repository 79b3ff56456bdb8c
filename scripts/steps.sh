# shellcheck shell=bash
# Runs named steps, such as the parts of `make test-all`, and prints the result and time of each.

# check_steps VARIABLE PREFIX ALL_NAMES NAME...: exits unless each name has a function PREFIX_NAME.
check_steps() {
  local name
  for name in "${@:4}"; do
    if ! declare -F "$2_${name//-/_}" >/dev/null; then
      echo "$1 has the unknown name $name; choose from: $3" >&2
      exit 2
    fi
  done
}

# run_steps PREFIX NAME...: a failed step does not stop the others.
run_steps() {
  local name began result results=() code=0
  for name in "${@:2}"; do
    printf '\n==> %s\n' "$name"
    began=$SECONDS
    # As part of a condition, a step would ignore its failures.
    set +e
    (
      set -e
      "$1_${name//-/_}"
    )
    # shellcheck disable=SC2181  # see above
    if [[ $? -eq 0 ]]; then result=passed; else result=FAILED code=1; fi
    set -e
    results+=("$(printf '%-16s %s %6d s' "$name" "$result" $((SECONDS - began)))")
  done
  printf '%s\n' '' "${results[@]}"
  return "$code"
}
