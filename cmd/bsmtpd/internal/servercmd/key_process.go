package servercmd

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host"
)

// startKeyProcess lets a server run the command that gives its key, and no other, also when it is confined.
func startKeyProcess(a *cli.App, command string) (stop func(), err error) {
	var p *host.KeyProcess
	stop = func() {}
	if command != "" {
		if p, err = host.StartKeyProcess(command); err != nil {
			return nil, fmt.Errorf("node.encryption.key_command: cannot start the key process: %w", err)
		}
		stop = func() { p.Close() }
	}
	a.Host.KeyCommand = p.Run
	return stop, nil
}

// IsKeyProcess reports whether a server has started this process for that.
func IsKeyProcess(args []string) bool { return len(args) == 3 && args[1] == host.KeyHelperFlag }

// RunKeyProcess does it until the server ends. Signals to all processes of a service do not count here; they are
// taken and not ignored, which the command would inherit.
func RunKeyProcess(command string) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	host.ServeKeyCommand(command, os.Stdin, os.Stdout)
}
