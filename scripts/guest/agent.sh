#!/bin/bash
# Runs in a test guest, and executes the commands that arrive on its second serial port (chaos-tests/src/guest.rs).
# A request is a line of base64. A response is a line with the exit code, a space, and the output in base64.
exec </dev/ttyS1 >/dev/ttyS1
stty raw -echo 115200
echo '0 '
while read -r request; do
  bash -euo pipefail -c "$(base64 --decode <<<"$request")" </dev/null >/run/agent-output 2>&1
  echo "$? $(base64 --wrap=0 /run/agent-output)"
done
