package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"
)

// KeyHelperFlag, as the first argument, starts this program as the key helper, which only runs the command that
// supplies the operator's key. The second argument is that command. WorkerFlag explains the leading hyphen.
const KeyHelperFlag = "-ask-for-the-key"

const keyCommandTimeout = 30 * time.Second

// runKeyCommand runs command in a shell and returns its standard output. Errors never include that output.
func runKeyCommand(ctx context.Context, command string) ([]byte, error) {
	stdout, err := runShell(ctx, keyCommandTimeout, command)
	switch {
	case err != nil:
		return nil, err
	case stdout.truncated:
		return nil, fmt.Errorf("output exceeds %d bytes", maxShellStdout)
	}
	return stdout.data, nil
}

// ServeKeyCommand is the main loop of the key helper. It runs command once for each line read from in, until in is
// closed.
func ServeKeyCommand(command string, in io.Reader, out io.Writer) {
	serveHelper(in, out, func(ctx context.Context, _ string) ([]byte, error) { return runKeyCommand(ctx, command) })
}

// KeyProcess is a helper process that runs the key command outside the sandbox.
type KeyProcess struct {
	*helperProcess
	command string
}

// StartKeyProcess starts this program again with KeyHelperFlag. The caller must close the result.
func StartKeyProcess(command string) (*KeyProcess, error) {
	p, err := startHelper("key", keyCommandTimeout, KeyHelperFlag, command)
	if err != nil {
		return nil, err
	}
	return &KeyProcess{p, command}, nil
}

// Run implements Host.KeyCommand. p is nil if the server was started without a key command; Run then fails.
func (p *KeyProcess) Run(command string) ([]byte, error) {
	if p == nil || command != p.command {
		return nil, errors.New("the key command has changed since startup; restart the server")
	}
	return p.call("")
}

// IsInDir reports whether name is in dir or one of its subdirectories, after resolving symbolic links.
func IsInDir(dir, name string) bool {
	resolve := func(name string) string {
		if target, err := filepath.EvalSymlinks(name); err == nil {
			name = target
		}
		if abs, err := filepath.Abs(name); err == nil {
			name = abs
		}
		return name
	}
	rel, err := filepath.Rel(resolve(dir), resolve(name))
	return err == nil && filepath.IsLocal(rel)
}
