// Package logadapter passes the log output of Pebble and Raft to slog.
package logadapter

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"
)

// Pebble is where pebble's messages go. Its Fatalf must not return: pebble
// relies on that after an error that it cannot undo.
type Pebble struct {
	Log  *slog.Logger
	Fail func(error) // receives a fatal error, and must stop the node
}

var _ pebble.Logger = Pebble{}

func (p Pebble) Infof(format string, args ...any) {
	if p.Log.Enabled(context.Background(), slog.LevelDebug) {
		p.Log.Debug("state: " + fmt.Sprintf(format, args...))
	}
}

func (p Pebble) Errorf(format string, args ...any) {
	p.Log.Error("state: " + fmt.Sprintf(format, args...))
}

func (p Pebble) Fatalf(format string, args ...any) {
	err := stateError{text: fmt.Sprintf("state store: "+format, args...)}
	for _, a := range args {
		if cause, ok := a.(error); ok {
			err.cause = cause
		}
	}
	p.Fail(err)
	runtime.Goexit()
}

// stateError is what pebble says when it cannot go on, with its cause.
type stateError struct {
	text  string
	cause error // nil: none was given
}

func (e stateError) Error() string { return e.text }
func (e stateError) Unwrap() error { return e.cause }

// Raft gives hclog lines of raft and raft-wal to slog, errors only: what they say
// below is about elections. Of a node that is not reached raft tells at each try.
func Raft(log *slog.Logger) hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{Name: "raft", Level: hclog.Error, DisableTime: true,
		Output: slogWriter{log, rate.NewLimiter(rate.Every(raftLogInterval), raftLogBurst)}})
}

// Bounds of raft's lines.
const (
	raftLogBurst    = 20 // at once
	raftLogInterval = 5 * time.Second
)

type slogWriter struct {
	log     *slog.Logger
	limiter *rate.Limiter
}

// Write implements io.Writer: one line of hclog.
func (w slogWriter) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(p))
	level := slog.LevelInfo
	switch {
	case strings.HasPrefix(line, "[WARN]"), strings.HasPrefix(line, "[ERROR]"):
		level = slog.LevelWarn // mostly another node is away; what is wrong with this one we say ourselves
	}
	if !w.limiter.Allow() {
		return len(p), nil
	}
	if _, rest, ok := strings.Cut(line, "] "); ok {
		line = strings.TrimSpace(rest)
	}
	w.log.Log(context.Background(), level, line)
	return len(p), nil
}
