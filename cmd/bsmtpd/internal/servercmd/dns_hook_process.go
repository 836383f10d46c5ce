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
	hostname := conf.Node.Hostname
	if hostname == "" && a.Host.Name != nil {
		hostname = a.Host.Name()
	}
	names, err := conf.ACME.CertificateNames(hostname)
	if err != nil {
		return nil, fmt.Errorf("acme: %w; set node.hostname", err)
	}
	p, err := host.StartDNSHookProcess(conf.ACME.DNSHook, names)
	if err != nil {
		return nil, fmt.Errorf("acme.dns_hook: cannot start the helper process: %w", err)
	}
	a.Host.DNSHook = p.Run
	return func() { p.Close() }, nil
}

// IsDNSHookProcess reports whether a server started this process as the helper that runs acme.dns_hook.
func IsDNSHookProcess(args []string) bool { return len(args) > 3 && args[1] == host.DNSHookFlag }

// RunDNSHookProcess runs the DNS hook on request until the server exits. It treats signals as RunKeyProcess does.
func RunDNSHookProcess(command string, names []string) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	host.ServeDNSHook(command, names, os.Stdin, os.Stdout)
}
