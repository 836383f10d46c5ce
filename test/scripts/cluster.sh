#!/usr/bin/env bash
# Runs a three-node cluster on 127.0.0.2 to 127.0.0.4 ("make cluster"). Ctrl-C stops it.
# Data is kept in ./cluster-data between runs; delete that directory to start over.
set -euo pipefail
cd "$(dirname "$0")/../.."

bsmtpd=${BSMTPD:-bin/bsmtpd}
dir=${CLUSTER_DATA:-cluster-data}
most=60 # seconds that a node may take to be ready
pids=()

# macOS configures only 127.0.0.1 on its loopback interface.
for n in 2 3 4; do
	if [ "$(uname)" = Darwin ] && ! ifconfig lo0 | grep -q "127.0.0.$n "; then
		echo "127.0.0.$n is not configured; run: sudo ifconfig lo0 alias 127.0.0.$n up" >&2
		exit 1
	fi
done

finish() {
	trap - EXIT INT TERM
	if [ ${#pids[@]} -gt 0 ]; then
		kill "${pids[@]}" 2>/dev/null || true
		wait "${pids[@]}" 2>/dev/null || true
		echo "all nodes stopped; their data is in $dir"
	fi
}
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

start() { # start N [FLAG…]
	local n=$1 ip=127.0.0.$(($1 + 1))
	shift
	# Use a separate process group, so that only this script receives Ctrl-C.
	set -m
	"$bsmtpd" serve --data "$dir/n$n" --set node.name="n$n" --set node.hostname="n$n.cluster.example" \
		--set node.cluster.listen=$ip:2600 --set smtpd.listen=$ip:2525 --set api.address=$ip:8025 \
		--set login.radius.listen=$ip:18130 --set mailbox.pop3.listen=$ip:2110 --set mailbox.imap.listen=$ip:2143 \
		"$@" </dev/null >>"$dir/n$n.log" 2>&1 &
	set +m
	pids[n]=$!
}

ready() { # ready N
	local n=$1 ip=127.0.0.$(($1 + 1)) tries
	for ((tries = 0; tries < most * 5; tries++)); do
		if (exec 3<>/dev/tcp/$ip/8025 && printf 'GET /readyz HTTP/1.0\r\nHost: %s\r\n\r\n' $ip >&3 && head -n 1 <&3 | grep -q ' 200') 2>/dev/null; then
			return
		fi
		if ! kill -0 "${pids[n]}" 2>/dev/null; then
			echo "node n$n exited; last lines of $dir/n$n.log:" >&2
			tail -n 5 "$dir/n$n.log" >&2
			exit 1
		fi
		sleep 0.2
	done
	echo "node n$n is not ready after $most s: see $dir/n$n.log" >&2
	exit 1
}

mkdir -p "$dir"
join=(--join 127.0.0.2:2600 --token-file "$dir/token")
new=()
for n in 1 2 3; do
	if [ -e "$dir/n$n/identity.json" ]; then
		start $n
	else
		new+=($n)
	fi
done
for n in "${new[@]}"; do
	if [ $n = 1 ]; then
		"$bsmtpd" cluster init --data "$dir/n1" --set node.name=n1 --set node.cluster.listen=127.0.0.2:2600 >/dev/null
		start 1
	else
		ready 1
		(umask 077 && "$bsmtpd" cluster token --data "$dir/n1" --ttl 10m >"$dir/token")
		start $n "${join[@]}"
		ready $n
	fi
done
rm -f "$dir/token"
for n in 1 2 3; do ready $n; done

cat <<EOF

Three nodes are running. Each has all data, and accepts and delivers mail.

  node  SMTP            HTTP API        RADIUS           cluster         log
  n1    127.0.0.2:2525  127.0.0.2:8025  127.0.0.2:18130  127.0.0.2:2600  $dir/n1.log
  n2    127.0.0.3:2525  127.0.0.3:8025  127.0.0.3:18130  127.0.0.3:2600  $dir/n2.log
  n3    127.0.0.4:2525  127.0.0.4:8025  127.0.0.4:18130  127.0.0.4:2600  $dir/n3.log

Try these commands in another terminal:

  $bsmtpd --data $dir/n1 cluster status
  $bsmtpd --data $dir/n1 account add jansen --route 127.0.0.1:2526
  $bsmtpd --data $dir/n2 domain add jansen.example --account jansen
  swaks --server 127.0.0.4:2525 --to info@jansen.example
  $bsmtpd --data $dir/n2 queue list
  $bsmtpd --data $dir/n3 login send jansen
  $bsmtpd --data $dir/n1 cluster transfer
  kill -9 ${pids[1]}        # test failover: n2 and n3 keep all mail and accept more

Press Ctrl-C to stop the cluster.
EOF

# Report nodes that exit, and keep the others running. Redirecting stderr hides the shell's
# own message about killed jobs.
while sleep 1; do
	for n in "${!pids[@]}"; do
		if ! kill -0 "${pids[n]}" 2>/dev/null; then
			wait "${pids[n]}" && code=0 || code=$?
			echo "node n$n exited with code $code; to restart it, press Ctrl-C and run: make cluster"
			unset "pids[n]"
		fi
	done
	[ ${#pids[@]} -gt 0 ] || exit 1
done 2>/dev/null
