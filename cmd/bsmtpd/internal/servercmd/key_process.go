package servercmd

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host"
)

// startKeyProcess starts the helper process that runs the key command, if one is configured. Through the helper,
// the sandboxed server can run that command and no other.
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

// IsKeyProcess reports whether a server started this process as the helper that runs its key command.
func IsKeyProcess(args []string) bool { return len(args) == 3 && args[1] == host.KeyHelperFlag }

// RunKeyProcess runs the key command on request until the server exits. It discards the signals that a service
// manager sends to all processes of a service. It catches them instead of ignoring them, because the key command
// would inherit ignored signals.
func RunKeyProcess(command string) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	host.ServeKeyCommand(command, os.Stdin, os.Stdout)
}
