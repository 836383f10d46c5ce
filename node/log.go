package node

import (
	"io"
	"log/slog"

	"bsmtpd/internal/metric"
	"bsmtpd/node/config"
)

// NewLog makes the log of a configuration, and the level that a reload changes. Closing
// lines returns when all are written.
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
	if l.UnmarshalText([]byte(name)) == nil { // config.Check has looked at it
		level.Set(l)
	}
}
