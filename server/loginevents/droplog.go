package loginevents

import (
	"log/slog"
	"sync"
	"time"
)

// dropLogInterval is the minimum time between log lines about packets dropped for the same reason. It keeps a
// packet flood from flooding the log.
const dropLogInterval = 10 * time.Second

// dropLogger logs dropped packets at a limited rate.
type dropLogger struct {
	log        *slog.Logger
	mu         sync.Mutex // guards lastLogged and suppressed
	lastLogged map[string]time.Time
	suppressed map[string]int64 // drops since the last log line, by reason; the set of reasons is small and fixed
}

func (d *dropLogger) record(reason, from, detail string) {
	d.mu.Lock()
	now := time.Now()
	if d.lastLogged == nil {
		d.lastLogged, d.suppressed = map[string]time.Time{}, map[string]int64{}
	}
	if last, ok := d.lastLogged[reason]; ok && now.Sub(last) < dropLogInterval {
		d.suppressed[reason]++
		d.mu.Unlock()
		return
	}
	suppressed := d.suppressed[reason]
	d.lastLogged[reason], d.suppressed[reason] = now, 0
	d.mu.Unlock()
	d.log.Warn("radius packet dropped", "reason", reason, "from", from, "why", detail, "unlogged", suppressed)
}
