package relay

// Offence is what speaks against a server that sends; numbers are stored.
type Offence uint8

// The offences.
const (
	SentVirus  Offence = 1 // a scanner knows what it has sent
	SentSpam   Offence = 2 // our filter is sure that it is spam
	CalledSpam Offence = 3 // a server elsewhere refused it as spam
	Strangers  Offence = 4 // too many of its recipients do not exist
	Burst      Offence = 5 // it sends far more than it ever has
	BlockList  Offence = 6 // its address is in a block list
)

var offenceNames = [...]string{"", "it has sent a virus", "it has sent spam", "others call its mail spam", "many of its recipients do not exist",
	"it sends far more than it ever has", "its address is in a block list"}

var offenceWords = [...]string{"", "virus", "spam", "called-spam", "strangers", "burst", "block-list"}

// Word is the offence in one word, for metrics and the names of sentences.
func (o Offence) Word() string {
	if int(o) < len(offenceWords) && o > 0 {
		return offenceWords[o]
	}
	return "unknown"
}

// String is the offence in words, for people.
func (o Offence) String() string {
	if int(o) < len(offenceNames) {
		return offenceNames[o]
	}
	return "unknown"
}

// Evidence is one time that it was seen.
type Evidence struct {
	Client Client  `cbor:"1,keyasint"`
	What   Offence `cbor:"2,keyasint"`
	Words  string  `cbor:"3,keyasint,omitempty"` // for people: which virus, what the other server said
}
