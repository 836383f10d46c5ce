package loginevents

import (
	"log/slog"
	"sync"
	"time"
)

// dropLogInterval bounds the log lines about dropped packets: one per reason in
// this time. Whoever floods the port must not flood the log.
const dropLogInterval = 10 * time.Second

// dropLogger logs dropped packets, seldom.
type dropLogger struct {
	log        *slog.Logger
	mu         sync.Mutex // guards last and more
	lastLogged map[string]time.Time
	suppressed map[string]int64 // since last, by reason; reasons are few and fixed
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
