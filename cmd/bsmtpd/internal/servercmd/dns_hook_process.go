package servercmd

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host"
	"bsmtpd/node/config"
)

// startDNSHookProcess starts the helper process through which the sandboxed server runs acme.dns_hook, if that is
// configured.
func startDNSHookProcess(a *cli.App, conf *config.Config) (stop func(), err error) {
	if !conf.ACME.Enabled() || conf.ACME.DNSHook == "" {
		return func() {}, nil
	}
	p, err := host.StartDNSHookProcess(conf.ACME.DNSHook)
	if err != nil {
		return nil, fmt.Errorf("acme.dns_hook: cannot start the helper process: %w", err)
	}
	a.Host.DNSHook = p.Run
	return func() { p.Close() }, nil
}

// IsDNSHookProcess reports whether a server started this process as the helper that runs acme.dns_hook.
func IsDNSHookProcess(args []string) bool { return len(args) == 3 && args[1] == host.DNSHookFlag }

// RunDNSHookProcess runs the DNS hook on request until the server exits. It treats signals as RunKeyProcess does.
func RunDNSHookProcess(command string) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	host.ServeDNSHook(command, os.Stdin, os.Stdout)
}
