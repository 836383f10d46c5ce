package wire

import (
	"time"

	"bsmtpd/mail"
)

// DKIM lists a domain's DKIM keys, newest first.
type DKIM struct {
	Domain  mail.Domain `json:"domain"`
	Account mail.Login  `json:"account,omitempty" doc:"empty for a provider domain"`
	Keys    []DKIMKey   `json:"keys"`
}

// DKIMKey is a DKIM key and the DNS records to publish for it.
type DKIMKey struct {
	Selector string      `json:"selector"`
	State    string      `json:"state" enum:"waits,signs,old" doc:"waits: pending DNS publication; signs: active; old: retired, but its records must stay published until mail in transit has arrived"`
	Added    time.Time   `json:"added,omitzero"`
	By       string      `json:"by,omitempty"`
	Signs    time.Time   `json:"signs,omitzero" doc:"activation time"`
	Forced   bool        `json:"forced,omitempty" doc:"the key is active regardless of its DNS records"`
	Until    time.Time   `json:"until,omitzero" doc:"time after which the DNS records can be removed"`
	Records  []TXTRecord `json:"records"`
}

// TXTRecord is a DNS TXT record to publish.
type TXTRecord struct {
	Name   string   `json:"name"`
	Text   string   `json:"text" doc:"the complete value as a single string"`
	Pieces []string `json:"pieces" doc:"the value split into strings of at most 255 octets"`
	Zone   string   `json:"zone" doc:"the record in zone file format"`
	Live   string   `json:"live,omitempty" enum:"right,wrong,absent,unknown" doc:"status of the published record"`
	Found  string   `json:"found,omitempty" doc:"the problem with the published record"`
}

// AddDKIM is a request to generate a DKIM key.
type AddDKIM struct {
	Ed25519 bool `json:"ed25519,omitempty" doc:"also sign with an Ed25519 key, which needs its own DNS record"`
}

// ImportDKIM is a request to import an existing DKIM key.
type ImportDKIM struct {
	PrivateKey string `json:"private_key" doc:"an unencrypted RSA key of 1024 to 4096 bits, as PEM or base64 DER"`
}

// ActivateDKIM is a request to activate a DKIM key.
type ActivateDKIM struct {
	Force bool `json:"force,omitempty" doc:"activate the key regardless of its DNS records"`
}
