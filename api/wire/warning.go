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
	TopicErasure         Topic = "erasure"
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
	TopicRejectedMessages Topic = "rejected-messages"
	TopicSmarthost        Topic = "smarthost"
	TopicSuspension       Topic = "suspension"
	TopicRules            Topic = "rules"
	TopicQuota            Topic = "quota"
	TopicNAS              Topic = "nas"

	TopicSourceIP       Topic = "source-ip"
	TopicSuspects       Topic = "suspects"
	TopicHeldSpam       Topic = "held-spam"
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

// WarningCause identifies a warning more precisely than its Topic. Later releases may add causes.
type WarningCause string

// Values of WarningCause.
const (
	WarningOther WarningCause = "other"

	WarningLowSpace     WarningCause = "low-space"     // a node defers all mail, because the disk is nearly full
	WarningClockSkew    WarningCause = "clock-skew"    // the clock differs from that of most other nodes
	WarningOldMembers   WarningCause = "old-members"   // new mail is deferred, because a member is too old
	WarningDegraded     WarningCause = "degraded"      // a member, not necessarily this one, is degraded
	WarningSelfRepair   WarningCause = "self-repair"   // the node is damaged, and repairs itself from its peers
	WarningKeyMissing   WarningCause = "key-missing"   // a restart would fail without the active encryption key
	WarningReencryption WarningCause = "re-encryption" // re-encryption has failed, and is retried

	WarningOverQuota WarningCause = "over-quota" // full accounts are refusing mail

	WarningNoSTARTTLS   WarningCause = "no-starttls"          // the public MX listener has no certificate
	WarningCertExpired  WarningCause = "certificate-expired"  // a listener's certificate has expired
	WarningCertExpiring WarningCause = "certificate-expiring" // it has not been renewed
	WarningCertECDSA    WarningCause = "certificate-ecdsa"    // the additional ECDSA certificate needs replacing
	WarningCertOther    WarningCause = "certificate"          // another problem with a listener's certificate
)

// WarningDetail is the part of a warning that programs can rely on.
type WarningDetail struct {
	Cause  WarningCause `json:"cause" doc:"such as low-space, or other; later releases may add causes"`
	Node   string       `json:"node,omitempty" doc:"the degraded node"`
	Reason string       `json:"reason,omitempty" doc:"for some causes, the part of the warning that gives the reason"`
	Advice string       `json:"advice,omitempty" doc:"for some causes, the part of the warning that says what to do"`
}

// Warning is a problem on a node that needs attention but does not affect its readiness.
type Warning struct {
	Topic Topic
	Text  string
	WarningDetail
}

// Warnings lists the warnings of a node.
type Warnings []Warning

// Add appends a warning with cause WarningOther for each text that is not empty.
func (w *Warnings) Add(topic Topic, texts ...string) {
	for _, text := range texts {
		w.AddDetailed(topic, text, WarningDetail{Cause: WarningOther})
	}
}

// AddDetailed appends a warning, unless its text is empty.
func (w *Warnings) AddDetailed(topic Topic, text string, detail WarningDetail) {
	if text != "" {
		*w = append(*w, Warning{Topic: topic, Text: text, WarningDetail: detail})
	}
}

// Find returns the first warning with a cause.
func (w Warnings) Find(cause WarningCause) (_ Warning, found bool) {
	for _, warning := range w {
		if warning.Cause == cause {
			return warning, true
		}
	}
	return Warning{}, false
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

// Details returns the detail of each warning.
func (w Warnings) Details() (details []WarningDetail) {
	for _, warning := range w {
		details = append(details, warning.WarningDetail)
	}
	return details
}

// JoinWarnings is the inverse of Texts, Topics and Details. A missing topic is TopicOther, and a missing cause
// WarningOther.
func JoinWarnings(texts []string, topics []Topic, details []WarningDetail) (out Warnings) {
	for i, text := range texts {
		topic, detail := TopicOther, WarningDetail{Cause: WarningOther}
		if i < len(topics) {
			topic = topics[i]
		}
		if i < len(details) {
			detail = details[i]
		}
		out.AddDetailed(topic, text, detail)
	}
	return out
}

// WarningsWithTopics returns the member's warnings with their topics and details.
func (m *ClusterMember) WarningsWithTopics() Warnings {
	return JoinWarnings(m.Warnings, m.WarningTopics, m.WarningDetails)
}

// DetailedWarnings returns the node's warnings with their details. All have TopicOther.
func (s *Status) DetailedWarnings() Warnings { return JoinWarnings(s.Warnings, nil, s.WarningDetails) }

// IsDiskFull reports whether the member is not ready because its disk is full.
func (m *ClusterMember) IsDiskFull() bool { return m.DiskFull != nil && *m.DiskFull }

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
