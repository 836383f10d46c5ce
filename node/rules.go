package node

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"bsmtpd/node/config"
)

// rules are the settings that say what becomes of people's mail, and that each node has for itself:
// those of the spool belong to the cluster. Where they differ, it hangs on the node that a sender
// happens to reach whether he is refused; nodes tell each other, and whoever looks at all is told.
func rules(c *config.Config) map[string]string {
	own := make([]string, 0, len(c.Node.ProviderDomains))
	for _, d := range c.Node.ProviderDomains {
		own = append(own, string(d))
	}
	return map[string]string{
		"filter.defaults":       sorted(c.Filter.Defaults),
		"node.provider_domains": sorted(own),
		"smtpd.max_message":     fmt.Sprint(c.SMTPD.MaxMessage),
		"smtpd.postmaster":      c.SMTPD.Postmaster,
	}
}

func sorted(words []string) string { return strings.Join(slices.Sorted(slices.Values(words)), " ") }

// advertisedSettings holds the settings that this node reports to the others for comparison; see rules.
type advertisedSettings struct {
	current atomic.Pointer[map[string]string]
}

func (s *advertisedSettings) get() map[string]string {
	if r := s.current.Load(); r != nil {
		return *r
	}
	return nil
}

func (s *advertisedSettings) set(c *config.Config) {
	r := rules(c)
	s.current.Store(&r)
}
