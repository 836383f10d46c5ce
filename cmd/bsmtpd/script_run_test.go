package main

// This file runs the commands of a script. "call bsmtpd ARG..." runs in the test's process, which takes a tenth of the
// time of "exec bsmtpd ARG...". Use exec for a command that reads standard input or changes its process, as "serve"
// does. After "exit" and "until", the word "call" is implied.

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"

	"github.com/rogpeppe/go-internal/testscript"

	"bsmtpd/cmd/bsmtpd/internal/root"
)

// scriptVariables lists the environment variables that "call" inherits from a script.
var scriptVariables = []string{
	"BSMTPD_CONFIG", "BSMTPD_DATA", "BSMTPD_NODE_DATA_DIR", "BSMTPD_RELAY_PICKUP_DIR", "BSMTPD_SERVER", "BSMTPD_TOKEN",
	"HOME", "PATH", "TMPDIR",
}

// workingDirMu guards the working directory of the process, which parallel scripts share.
var workingDirMu sync.Mutex

// commandResult is the output and the exit code of a command.
type commandResult struct {
	stdout, stderr string
	code           int
}

// publish makes the output available to the following lines of the script.
func (r commandResult) publish(ts *testscript.TestScript) {
	io.WriteString(ts.Stdout(), r.stdout)
	io.WriteString(ts.Stderr(), r.stderr)
}

// runCommand runs "bsmtpd ARG..." or "exec PROGRAM ARG...".
func runCommand(ts *testscript.TestScript, argv []string) commandResult {
	if argv[0] == "bsmtpd" {
		return runInProcess(ts, argv)
	}
	if argv[0] != "exec" || len(argv) < 2 {
		ts.Fatalf(`a command must start with "bsmtpd" or "exec PROGRAM"`)
	}
	err := ts.Exec(argv[1], argv[2:]...)
	result := commandResult{stdout: ts.ReadFile("stdout"), stderr: ts.ReadFile("stderr")}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		result.code = exit.ExitCode()
	} else {
		ts.Check(err)
	}
	return result
}

func runInProcess(ts *testscript.TestScript, argv []string) commandResult {
	var environ []string
	for _, name := range scriptVariables {
		if value := ts.Getenv(name); value != "" {
			environ = append(environ, name+"="+value)
		}
	}
	workingDirMu.Lock()
	defer workingDirMu.Unlock()
	previous, err := os.Getwd()
	ts.Check(err)
	ts.Check(os.Chdir(ts.MkAbs(".")))
	defer os.Chdir(previous)

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var stdout, stderr strings.Builder
	code := root.Run(ctx, argv, strings.NewReader(""), &stdout, &stderr, environ)
	return commandResult{stdout.String(), stderr.String(), code}
}

// callCommand implements "[!] call bsmtpd ARG...".
func callCommand(ts *testscript.TestScript, neg bool, args []string) {
	result := runCommand(ts, args)
	result.publish(ts)
	if failed := result.code != 0; failed != neg {
		ts.Fatalf("unexpected exit code %d", result.code)
	}
}

// wantExit implements "exit CODE COMMAND...", which runs a command and checks its exit code.
func wantExit(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exit CODE COMMAND...")
	}
	result := runCommand(ts, args[1:])
	result.publish(ts)
	if strconv.Itoa(result.code) != args[0] {
		ts.Fatalf("exit code %d, want %s", result.code, args[0])
	}
}
