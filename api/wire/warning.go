package wire

import "bsmtpd/mail"

// Topic is the kind of a warning or a failed health check. The portal explains each one at /warnings/TOPIC. Later
// releases may add topics.
type Topic string

// Values of Topic. Each needs an entry in portal/staff/warning_topics.go.
const (
	TopicOther Topic = "other" // from a node whose release reports no topics

	TopicQuorum          Topic = "quorum"
	TopicNode            Topic = "node"
	TopicDegraded        Topic = "degraded"
	TopicCatchUp         Topic = "catch-up"
	TopicDisk            Topic = "disk"
	TopicClock           Topic = "clock"
	TopicNodeCertificate Topic = "node-certificate"
	TopicVersions        Topic = "versions"
	TopicSettings        Topic = "settings"
	TopicDamage          Topic = "damage"
	TopicDivergence      Topic = "divergence"

	TopicConfig      Topic = "config"
	TopicService     Topic = "service"
	TopicLog         Topic = "log"
	TopicEncryption  Topic = "encryption"
	TopicSandbox     Topic = "sandbox"
	TopicTLS         Topic = "tls"
	TopicExposure    Topic = "exposure"
	TopicProviderDNS Topic = "provider-dns"
	TopicNoDomains   Topic = "no-domains"
	TopicPostmaster  Topic = "postmaster"
	TopicBackup      Topic = "backup"
	TopicObjectStore Topic = "object-store"
	TopicOwnership   Topic = "ownership"
	TopicTestCopy    Topic = "test-copy"

	TopicDeliveryStopped  Topic = "delivery-stopped"
	TopicSchedule         Topic = "schedule"
	TopicRefusingServers  Topic = "refusing-servers"
	TopicDeferringServers Topic = "deferring-servers"
	TopicDeferredMessages Topic = "deferred-messages"
	TopicSmarthost        Topic = "smarthost"
	TopicSuspension       Topic = "suspension"
	TopicRules            Topic = "rules"
	TopicNAS              Topic = "nas"

	TopicSourceIP       Topic = "source-ip"
	TopicSuspects       Topic = "suspects"
	TopicServerRequests Topic = "server-requests"
	TopicForwarding     Topic = "forwarding"
	TopicPort25         Topic = "port25"

	TopicScanner     Topic = "scanner"
	TopicDNSBL       Topic = "dnsbl"
	TopicDigests     Topic = "digests"
	TopicCustomerDNS Topic = "customer-dns"
	TopicLDAP        Topic = "ldap"
	TopicWebhooks    Topic = "webhooks"
	TopicMoves       Topic = "moves"
	TopicMirror      Topic = "mirror"
)

// Warning is a problem on a node that needs attention but does not affect its readiness.
type Warning struct {
	Topic Topic
	Text  string
}

// Warnings lists the warnings of a node.
type Warnings []Warning

// Add appends a warning for each text that is not empty.
func (w *Warnings) Add(topic Topic, texts ...string) {
	for _, text := range texts {
		if text != "" {
			*w = append(*w, Warning{topic, text})
		}
	}
}

// Texts returns the text of each warning.
func (w Warnings) Texts() (texts []string) {
	for _, warning := range w {
		texts = append(texts, warning.Text)
	}
	return texts
}

// Topics returns the topic of each warning.
func (w Warnings) Topics() (topics []Topic) {
	for _, warning := range w {
		topics = append(topics, warning.Topic)
	}
	return topics
}

// WarningsWithTopics pairs m.Warnings with m.WarningTopics. Those of an older node get TopicOther.
func (m *ClusterMember) WarningsWithTopics() (out Warnings) {
	for i, text := range m.Warnings {
		topic := TopicOther
		if i < len(m.WarningTopics) {
			topic = m.WarningTopics[i]
		}
		out.Add(topic, text)
	}
	return out
}

// TopicReport holds the current problems of one Topic.
type TopicReport struct {
	Findings []Finding  `json:"findings" doc:"the failed health checks, most severe first"`
	Affected []Affected `json:"affected,omitempty" doc:"one page of the list that the findings abbreviate"`
	Total    int        `json:"total" doc:"length of that list"`
}

// Affected is an account, server, domain or record that has a problem.
type Affected struct {
	Account mail.Login `json:"account,omitempty"`
	Text    string     `json:"text,omitempty" doc:"what is affected; absent if it is the account as a whole"`
}
