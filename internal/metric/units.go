package metric

import "log/slog"

// AddDurationSeconds is a slog.HandlerOptions.ReplaceAttr for JSON logs, in which a duration is a bare number of
// nanoseconds. For each duration, such as "delay", it adds the value in seconds, as "delay_seconds".
func AddDurationSeconds(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() != slog.KindDuration {
		return a
	}
	d := a.Value.Duration()
	// A group without a name is inlined in its parent. slog calls ReplaceAttr again for each member, but these are
	// no longer durations.
	return slog.Attr{Value: slog.GroupValue(slog.Int64(a.Key, int64(d)), slog.Float64(a.Key+"_seconds", d.Seconds()))}
}
