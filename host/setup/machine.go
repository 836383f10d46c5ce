package setup

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"strconv"
	"strings"
)

// InterfaceAddrs returns the machine's IP addresses, except loopback and link-local ones.
func InterfaceAddrs() (addrs []netip.Addr) {
	all, _ := net.InterfaceAddrs() // without them, the caller prints a placeholder
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			addrs = append(addrs, p.Addr())
		}
	}
	return addrs
}

// StopService stops a systemd unit if its main process is at the other end of the Unix socket connection, and
// reports whether it did. No other process is ever stopped.
func StopService(ctx context.Context, unit string, conn net.Conn) (stopped bool, err error) {
	pid := peerPID(conn)
	out, err := exec.CommandContext(ctx, "systemctl", "show", "--property=MainPID", "--value", unit).Output()
	if err != nil || pid == 0 || strings.TrimSpace(string(out)) != strconv.Itoa(pid) {
		return false, nil // no systemd, or another server
	}
	conn.Close() // the server waits for its connections to end
	if out, err := exec.CommandContext(ctx, "systemctl", "stop", unit).CombinedOutput(); err != nil {
		return false, fmt.Errorf("systemctl stop %s: %w: %s", unit, err, strings.TrimSpace(string(out)))
	}
	return true, nil
}
