package classifier

import (
	_ "embed"
	"math"
)

// The base is what the classifier knows before anybody has taught it: `go run
// ./filter/classifier/train FILE…` makes it. base.md tells of what.
//
//go:embed base.model
var baseModel string

// Model is what was learned of many messages: a weight for each shape, and a table of words.
//
// The file has 2 bytes for each shape and 4 for each slot of the table, the least significant
// first: 8 bits are the weight, 24 are of the hash and tell words apart that share a slot.
type Model struct{ table, traits string }

const (
	tableSlots = 1 << 16
	weightUnit = 1.0 / 256 // of all weights
	fileSize   = 2*NumTraits + 4*tableSlots
)

// Base returns the model that is built in.
func Base() Model { return ParseModel(baseModel) }

// ParseModel reads a model. One of another size is of another version, and knows nothing.
func ParseModel(file string) Model {
	if len(file) != fileSize {
		file = string(make([]byte, fileSize))
	}
	return Model{traits: file[:2*NumTraits], table: file[2*NumTraits:]}
}

func (m Model) traitWeight(t trait) int {
	return int(int16(uint16(m.traits[2*t]) | uint16(m.traits[2*t+1])<<8))
}

// lookup returns the weight of a word and its slot, and 0 for one that nobody knows.
func (m Model) lookup(h uint64) (weight, slot int) {
	for i := int(h % tableSlots); ; i = (i + 1) % tableSlots {
		e := m.table[4*i : 4*i+4]
		entry := uint32(e[0]) | uint32(e[1])<<8 | uint32(e[2])<<16 | uint32(e[3])<<24
		if entry == 0 {
			return 0, 0
		}
		if entry>>8 == uint32(h>>40) {
			return int(int8(entry)), i
		}
	}
}

// Weight is what a feature says: above 0 for unwanted mail.
type Weight struct {
	Feature uint64
	Value   float64
}

// EncodeModel writes a model. Features with the least to say are left out if there are too many;
// the order decides between equals.
func EncodeModel(weights []Weight) string {
	file := make([]byte, fileSize)
	table := file[2*NumTraits:]
	free := tableSlots * 3 / 4
	for _, w := range weights {
		value := math.Round(w.Value / weightUnit)
		if w.Feature < NumTraits {
			v := uint16(int16(max(-math.MaxInt16, min(value, math.MaxInt16))))
			file[2*w.Feature], file[2*w.Feature+1] = byte(v), byte(v>>8)
			continue
		}
		v := int8(max(-127, min(value, 127)))
		if v == 0 || free == 0 {
			continue
		}
		i := w.Feature % tableSlots
		for table[4*i] != 0 {
			i = (i + 1) % tableSlots
		}
		free--
		fingerprint := w.Feature >> 40
		table[4*i], table[4*i+1], table[4*i+2], table[4*i+3] = byte(v), byte(fingerprint), byte(fingerprint>>8), byte(fingerprint>>16)
	}
	return string(file)
}

// Scale is what the words of a message count, of which so many are known: more words say more,
// but not as much more as there are.
func Scale(known int) float64 { return 5 / math.Sqrt(float64(known)+25) }
