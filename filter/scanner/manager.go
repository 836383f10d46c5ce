package scanner

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

// Names of the scanners other than milters.
const (
	clamdName  = "clamd"
	rspamdName = "rspamd"
)

// Manager holds the configured scanners of a node.
type Manager struct {
	net      host.Net
	log      *slog.Logger
	metrics  *metrics
	failures *failureTracker

	mu       sync.Mutex // guards the following fields
	scanners []*Scanner // replaced by SetConfig, never modified in place
	health   map[string]*health
}

// NewManager returns a Manager without scanners. Call SetConfig to add them.
func NewManager(h host.Net, log *slog.Logger, r *metric.Registry) *Manager {
	return &Manager{net: h, log: log, metrics: newMetrics(r), failures: &failureTracker{entries: map[failureKey]failureEntry{}}, health: map[string]*health{}}
}

// Scanners returns the enabled scanners: clamd, Rspamd and then the milters in their configured order.
func (m *Manager) Scanners() []*Scanner {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.scanners
}

// Clamd returns the scanner for clamd, or nil if none is configured.
func (m *Manager) Clamd() *Scanner {
	for _, s := range m.Scanners() {
		if _, ok := s.client.(*clamd); ok {
			return s
		}
	}
	return nil
}

// ClamdVersion returns the version of clamd and of its signatures, or "" if no clamd is configured.
func (m *Manager) ClamdVersion(ctx context.Context) (string, error) {
	s := m.Clamd()
	if s == nil {
		return "", nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.settings.Timeout)
	defer cancel()
	return s.client.(*clamd).version(ctx)
}

// SetConfig validates c and replaces the scanners whose settings have changed. Scans in progress finish with the
// old settings.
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

// add appends a scanner if cfg has an address. It reuses the scanner from old if its settings are unchanged. The
// caller must hold m.mu.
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

// Close closes the scanners' idle connections. No scan may be started afterward.
func (m *Manager) Close() {
	for _, s := range m.Scanners() {
		s.client.close()
	}
}
