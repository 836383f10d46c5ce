package relay

// AbuseKind is what speaks against a server that sends; numbers are stored.
type AbuseKind uint8

// The offences.
const (
	SentVirus         AbuseKind = 1 // a scanner knows what it has sent
	SentSpam          AbuseKind = 2 // our filter is sure that it is spam
	RejectedAsSpam    AbuseKind = 3 // a server elsewhere refused it as spam
	UnknownRecipients AbuseKind = 4 // too many of its recipients do not exist
	Burst             AbuseKind = 5 // it sends far more than it ever has
	Blocklisted       AbuseKind = 6 // its address is in a block list
)

var abuseDescriptions = [...]string{"", "it has sent a virus", "it has sent spam", "others call its mail spam", "many of its recipients do not exist",
	"it sends far more than it ever has", "its address is in a block list"}

var abuseLabels = [...]string{"", "virus", "spam", "called-spam", "strangers", "burst", "block-list"}

// Label is the offence in one word, for metrics and the names of sentences.
func (k AbuseKind) Label() string {
	if int(k) < len(abuseLabels) && k > 0 {
		return abuseLabels[k]
	}
	return "unknown"
}

// String is the offence in words, for people.
func (k AbuseKind) String() string {
	if int(k) < len(abuseDescriptions) {
		return abuseDescriptions[k]
	}
	return "unknown"
}

// Evidence is one time that it was seen.
type Evidence struct {
	Client Client    `cbor:"1,keyasint"`
	Kind   AbuseKind `cbor:"2,keyasint"`
	Detail string    `cbor:"3,keyasint,omitempty"` // for people: which virus, what the other server said
}
