package node

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"bsmtpd/node/config"
)

// sharedSettings returns the settings that should be equal on all nodes but, unlike the spool settings, are not
// replicated. If they differ, what happens to mail depends on the node that handles it. Nodes exchange
// these settings so that differences can be reported to the operator.
func sharedSettings(c *config.Config) map[string]string {
	domains := make([]string, 0, len(c.Node.ProviderDomains))
	for _, d := range c.Node.ProviderDomains {
		domains = append(domains, string(d))
	}
	smarthost, _ := c.Delivery.DefaultSmarthost() // the configuration is valid
	return map[string]string{
		"delivery.smarthost":       smarthost.String(),
		"filter.defaults":          joinSorted(c.Filter.Defaults),
		"node.provider_domains":    joinSorted(domains),
		"node.recipient_delimiter": joinSorted(strings.Split(c.Node.RecipientDelimiter, "")),
		"smtpd.max_message":        fmt.Sprint(c.SMTPD.MaxMessage),
		"smtpd.postmaster":         c.SMTPD.Postmaster,
	}
}

func joinSorted(values []string) string {
	return strings.Join(slices.Sorted(slices.Values(values)), " ")
}

// advertisedSettings holds the settings that this node reports to the others for comparison; see sharedSettings.
type advertisedSettings struct {
	current atomic.Pointer[map[string]string]
}

func (s *advertisedSettings) get() map[string]string {
	if settings := s.current.Load(); settings != nil {
		return *settings
	}
	return nil
}

func (s *advertisedSettings) set(c *config.Config) {
	settings := sharedSettings(c)
	s.current.Store(&settings)
}
