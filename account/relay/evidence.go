package relay

// AbuseKind is a type of evidence against a sending server. The numeric values are stored and must not change.
type AbuseKind uint8

// The kinds of abuse.
const (
	SentVirus         AbuseKind = 1 // a virus scanner flagged its mail
	SentSpam          AbuseKind = 2 // the local filter classified its mail as certain spam
	RejectedAsSpam    AbuseKind = 3 // a remote server rejected its mail as spam
	UnknownRecipients AbuseKind = 4 // too many of its recipients do not exist
	Burst             AbuseKind = 5 // its sending rate is far above its previous peak; only before ReputationVersion
	Blocklisted       AbuseKind = 6 // its IP address is on a DNSBL
	Complaint         AbuseKind = 7 // a recipient reported its mail through a feedback loop
)

var abuseDescriptions = [...]string{"", "it has sent a virus", "it has sent spam", "others call its mail spam", "many of its recipients do not exist",
	"it sends far more than it ever has", "its address is in a block list", "recipients report its mail as spam"}

var abuseLabels = [...]string{"", "virus", "spam", "called-spam", "strangers", "burst", "block-list", "complaint"}

// Label returns a one-word name for use in metrics and message catalog keys.
func (k AbuseKind) Label() string {
	if int(k) < len(abuseLabels) && k > 0 {
		return abuseLabels[k]
	}
	return "unknown"
}

// String returns a human-readable description of the abuse.
func (k AbuseKind) String() string {
	if int(k) < len(abuseDescriptions) {
		return abuseDescriptions[k]
	}
	return "unknown"
}

// Evidence is one observed instance of abuse by a client.
type Evidence struct {
	Client Client    `cbor:"1,keyasint"`
	Kind   AbuseKind `cbor:"2,keyasint"`
	Detail string    `cbor:"3,keyasint,omitempty"` // human-readable, such as the virus name or the remote reply
}
