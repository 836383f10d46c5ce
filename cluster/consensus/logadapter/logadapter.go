// Package logadapter passes the log output of Pebble and Raft to slog; see [Pebble] and [Raft].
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

// Pebble is a pebble.Logger that writes to slog.
type Pebble struct {
	Log  *slog.Logger
	Fail func(error) // receives a fatal error, and must stop the node
}

var _ pebble.Logger = Pebble{}

// Infof logs at debug level.
func (p Pebble) Infof(format string, args ...any) {
	if p.Log.Enabled(context.Background(), slog.LevelDebug) {
		p.Log.Debug("state: " + fmt.Sprintf(format, args...))
	}
}

// Errorf logs at error level.
func (p Pebble) Errorf(format string, args ...any) {
	p.Log.Error("state: " + fmt.Sprintf(format, args...))
}

// Fatalf passes the error to p.Fail and ends the goroutine. Pebble relies on it not returning after an
// unrecoverable error.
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

// stateError is a fatal Pebble error with its cause.
type stateError struct {
	text  string
	cause error // nil if the message had no error argument
}

func (e stateError) Error() string { return e.text }
func (e stateError) Unwrap() error { return e.cause }

// Raft returns a logger for raft and raft-wal that writes to log. It passes only errors, because the lower levels
// are about elections. It is rate-limited, because Raft logs every failed attempt to reach a node.
func Raft(log *slog.Logger) hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{Name: "raft", Level: hclog.Error, DisableTime: true,
		Output: slogWriter{log, rate.NewLimiter(rate.Every(raftLogInterval), raftLogBurst)}})
}

// Rate limit of Raft's log lines.
const (
	raftLogBurst    = 20
	raftLogInterval = 5 * time.Second
)

// slogWriter forwards hclog output to slog, dropping lines over the rate limit.
type slogWriter struct {
	log     *slog.Logger
	limiter *rate.Limiter
}

// Write implements io.Writer. p is one line of hclog output.
func (w slogWriter) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(p))
	level := slog.LevelInfo
	switch {
	case strings.HasPrefix(line, "[WARN]"), strings.HasPrefix(line, "[ERROR]"):
		level = slog.LevelWarn // usually an unreachable peer; the node logs its own failures separately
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
