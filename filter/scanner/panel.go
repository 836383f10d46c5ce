package scanner

import (
	"log/slog"
	"slices"
	"sync"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

// Names of the engines that there is one of.
const (
	clamdName  = "clamd"
	rspamdName = "rspamd"
)

// Panel is the engines of a node, as its settings name them.
type Panel struct {
	net     host.Net
	log     *slog.Logger
	metrics *metrics
	memory  *memory

	mu      sync.Mutex // guards the rest
	engines []*Engine  // the list itself never changes
	records map[string]*record
}

// NewPanel makes a panel without engines; SetConfig brings them.
func NewPanel(h host.Net, log *slog.Logger, r *metric.Registry) *Panel {
	return &Panel{net: h, log: log, metrics: newMetrics(r), memory: &memory{tried: map[trial]tries{}}, records: map[string]*record{}}
}

// Engines are those that have an address: clamd, Rspamd and the milters in their order.
func (p *Panel) Engines() []*Engine {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engines
}

// SetConfig exchanges the engines whose settings differ. What the old ones are at they finish.
func (p *Panel) SetConfig(c Config) error {
	if err := c.Check(); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.engines
	p.engines = nil
	p.seat(old, clamdName, rules(c.Clamd), newClamd)
	p.seat(old, rspamdName, rules(c.Rspamd), newRspamd)
	for _, m := range c.Milters {
		p.seat(old, m.Name, m.rules(), newMilter)
	}
	for _, e := range old {
		if !slices.Contains(p.engines, e) {
			e.asker.close()
		}
	}
	for name := range p.records {
		if !slices.ContainsFunc(p.engines, func(e *Engine) bool { return e.name == name }) {
			p.metrics.works.DeleteLabelValues(name)
			delete(p.records, name)
		}
	}
	return nil
}

// seat adds an engine: the old one, if its settings are the same. The lock is held.
func (p *Panel) seat(old []*Engine, name string, r rules, speak func(host.Net, rules) asker) {
	if r.Address == "" {
		return
	}
	for _, e := range old {
		if e.name == name && e.rules == r {
			p.engines = append(p.engines, e)
			return
		}
	}
	if p.records[name] == nil {
		p.records[name] = &record{name: name, log: p.log, works: p.metrics.works.WithLabelValues(name)}
		p.records[name].works.Set(1)
	}
	p.engines = append(p.engines, &Engine{
		name: name, rules: r, asker: speak(p.net, r), places: make(chan struct{}, r.Connections),
		record: p.records[name], memory: p.memory, metrics: p.metrics,
	})
}

// Close ends the connections that are kept. Nobody asks any more.
func (p *Panel) Close() {
	for _, e := range p.Engines() {
		e.asker.close()
	}
}
