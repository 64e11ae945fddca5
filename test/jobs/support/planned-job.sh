# LOG: the program of `kvctl queue work --workflow`. It follows the plan on stdin (drivers.ts), and records its runs in LOG.
log=$1
read -r plan
echo "run $KVD_JOB_ID $KVD_JOB_ATTEMPT" >> "$log"
action=$(echo "$plan " | cut -d ' ' -f "$(grep -c "^run $KVD_JOB_ID " "$log")")
request() { echo "$1" > "$KVD_JOB_REQUESTS"; }
case $action in
  finish) ;;
  return) request '{"result": {"pages": 3}}' ;;
  fail) exit 1 ;;
  give-up) exit 65 ;;
  sleep) request '{"sleep": "nap", "ms": 1000.5}' ;;
  call) request '{"call": "child", "queue": "kvctl", "group": "g"}' ;;
  hang)
    trap 'echo "interrupted $KVD_JOB_ID" >> "$log"; exit 1' TERM
    echo "hanging $KVD_JOB_ID" >> "$log"
    while :; do sleep 1; done
    ;;
  *) exit 65 ;;
esac
