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

// Manager is the engines of a node, as its settings name them.
type Manager struct {
	net      host.Net
	log      *slog.Logger
	metrics  *metrics
	failures *failureTracker

	mu       sync.Mutex // guards the rest
	scanners []*Scanner // the list itself never changes
	health   map[string]*health
}

// NewManager makes a panel without engines; SetConfig brings them.
func NewManager(h host.Net, log *slog.Logger, r *metric.Registry) *Manager {
	return &Manager{net: h, log: log, metrics: newMetrics(r), failures: &failureTracker{entries: map[failureKey]failureEntry{}}, health: map[string]*health{}}
}

// Scanners are those that have an address: clamd, Rspamd and the milters in their order.
func (m *Manager) Scanners() []*Scanner {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.scanners
}

// SetConfig exchanges the engines whose settings differ. What the old ones are at they finish.
func (m *Manager) SetConfig(c Config) error {
	if err := c.Check(); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.scanners
	m.scanners = nil
	m.add(old, clamdName, settings(c.Clamd), newClamd)
	m.add(old, rspamdName, settings(c.Rspamd), newRspamd)
	for _, mc := range c.Milters {
		m.add(old, mc.Name, mc.settings(), newMilter)
	}
	for _, s := range old {
		if !slices.Contains(m.scanners, s) {
			s.client.close()
		}
	}
	for name := range m.health {
		if !slices.ContainsFunc(m.scanners, func(s *Scanner) bool { return s.name == name }) {
			m.metrics.up.DeleteLabelValues(name)
			delete(m.health, name)
		}
	}
	return nil
}

// add adds an engine: the old one, if its settings are the same. The lock is held.
func (m *Manager) add(old []*Scanner, name string, cfg settings, newClient func(host.Net, settings) client) {
	if cfg.Address == "" {
		return
	}
	for _, s := range old {
		if s.name == name && s.settings == cfg {
			m.scanners = append(m.scanners, s)
			return
		}
	}
	if m.health[name] == nil {
		m.health[name] = &health{name: name, log: m.log, up: m.metrics.up.WithLabelValues(name)}
		m.health[name].up.Set(1)
	}
	m.scanners = append(m.scanners, &Scanner{
		name: name, settings: cfg, client: newClient(m.net, cfg), slots: make(chan struct{}, cfg.Connections),
		health: m.health[name], failures: m.failures, metrics: m.metrics,
	})
}

// Close ends the connections that are kept. Nobody asks any more.
func (m *Manager) Close() {
	for _, s := range m.Scanners() {
		s.client.close()
	}
}
