package node

import (
	"io"
	"log/slog"

	"bsmtpd/internal/metric"
	"bsmtpd/node/config"
)

// NewLog returns a logger that writes to w as c specifies, and the level that a reload can change. Closing lines
// waits until all output is written.
func NewLog(w io.Writer, c config.Log) (log *slog.Logger, level *slog.LevelVar, lines *metric.LineWriter) {
	lines = metric.NewLineWriter(w)
	level = new(slog.LevelVar)
	setLevel(level, c.Level)
	opts := &slog.HandlerOptions{Level: level}
	if c.Format == "json" {
		opts.ReplaceAttr = metric.AddDurationSeconds
		return slog.New(slog.NewJSONHandler(lines, opts)), level, lines
	}
	return slog.New(slog.NewTextHandler(lines, opts)), level, lines
}

func setLevel(level *slog.LevelVar, name string) {
	var l slog.Level
	if l.UnmarshalText([]byte(name)) == nil { // already validated with the configuration
		level.Set(l)
	}
}
