# shellcheck shell=bash
# Named steps for scripts/test.sh, in the foreground or the background, with their seconds. A step that fails ends the script.

step_lines=()
declare -A step_pids=() step_logs=()
step_directory=$(mktemp -d)

# Each background step is a process group, so that nothing of it outlives the script.
end_steps() {
  local pid
  for pid in "${step_pids[@]}"; do
    kill -- "-$pid" 2>/dev/null || true
  done
  rm -rf "$step_directory"
}
trap end_steps EXIT

summary() {
  printf '\nseconds per step (steps overlap):\n start  length\n'
  printf '%s\n' "${step_lines[@]}" | sort --numeric-sort --stable
  printf '%14d  in all\n' "$SECONDS"
}

# record NAME START END EXIT_CODE
record() {
  step_lines+=("$(printf '%6d %7d  %s' "$2" $(($3 - $2)) "$1")")
  if [[ $4 -ne 0 ]]; then
    summary
    printf 'failed: %s\n' "$1" >&2
    exit 1
  fi
}

# step NAME COMMAND...: runs a step in this shell.
step() {
  local name=$1 began=$SECONDS code=0
  printf '\n==> %s\n' "$name"
  "${@:2}" || code=$?
  record "$name" "$began" "$SECONDS" "$code"
}

# start NAME COMMAND...: runs a step in the background; its output waits for `finish`.
start() {
  local name=$1 began=$SECONDS log=$step_directory/${#step_logs[@]}
  printf '\n==> %s: started in the background\n' "$name"
  set -m
  (
    code=0
    "${@:2}" || code=$?
    echo "$began $SECONDS $code" >"$log.result"
  ) </dev/null >"$log" 2>&1 &
  set +m
  step_pids[$name]=$!
  step_logs[$name]=$log
}

# finish NAME: waits for a background step and prints its output.
finish() {
  local name=$1 log=${step_logs[$1]} began=$SECONDS ended=$SECONDS code=1
  wait "${step_pids[$name]}" || true
  unset "step_pids[$name]"
  printf '\n==> %s\n' "$name"
  cat "$log"
  [[ ! -e $log.result ]] || read -r began ended code <"$log.result"
  record "$name" "$began" "$ended" "$code"
}

# when_idle COMMAND...: lowers the priority of a background step, so that it takes only the time that others leave.
when_idle() {
  local shell=$BASHPID
  renice --priority 19 --pid "$shell" >/dev/null && "$@"
}
