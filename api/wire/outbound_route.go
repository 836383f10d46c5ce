package wire

import (
	"time"

	"bsmtpd/mail"
)

// OutboundCheck is the result of checking the mail servers and TLS policy of a remote domain.
type OutboundCheck struct {
	Domain  mail.Domain      `json:"domain"`
	Arrives bool             `json:"arrives" doc:"mail can be delivered to at least one server of each next hop"`
	Problem string           `json:"problem,omitempty" doc:"why no server could be tried"`
	Servers []OutboundServer `json:"servers" doc:"the domain's mail servers, in delivery order"`
}

// OutboundServer is the result of connecting to one mail server of a remote domain.
type OutboundServer struct {
	Host    string    `json:"host"`
	Remote  string    `json:"remote,omitempty" doc:"remote address; absent if the server did not respond"`
	NextHop string    `json:"next_hop,omitempty" doc:"the smarthost's route, or direct; absent if no smarthost is configured"`
	Rule    string    `json:"rule,omitempty" doc:"the setting that selects this next hop, and for which senders"`
	Policy  string    `json:"policy,omitempty" doc:"TLS policy type: tlsa (DANE), sts (MTA-STS), no-policy-found, or smarthost if the server is one"`
	Owner   string    `json:"owner,omitempty" doc:"the domain that publishes the policy"`
	Text    []string  `json:"text,omitempty" doc:"the published policy"`
	Must    bool      `json:"must,omitempty" doc:"the policy is enforced, so mail is deferred if it cannot be met"`
	TLS     string    `json:"tls,omitempty" doc:"TLS version and cipher suite, or none with the reason"`
	Names   []string  `json:"names,omitempty" doc:"names in the server's certificate"`
	Issuer  string    `json:"issuer,omitempty"`
	Until   time.Time `json:"until,omitzero" doc:"certificate expiration time"`
	Problem string    `json:"problem,omitempty" doc:"why mail cannot be delivered to this server"`
	Remark  string    `json:"remark,omitempty" doc:"a problem that does not prevent delivery"`
}
