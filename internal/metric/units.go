package metric

import "log/slog"

// AddDurationSeconds is a slog.HandlerOptions.ReplaceAttr for logs in JSON, where a duration is a number
// without a unit (of nanoseconds): beside "delay" it writes "delay_seconds".
func AddDurationSeconds(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() != slog.KindDuration {
		return a
	}
	d := a.Value.Duration()
	// A group without a name stands in its parent. slog asks for each of its members again, which
	// are no durations any more.
	return slog.Attr{Value: slog.GroupValue(slog.Int64(a.Key, int64(d)), slog.Float64(a.Key+"_seconds", d.Seconds()))}
}
