package classifier

import "strings"

// MaxWords is how many words of a message are read, all its texts together.
const MaxWords = 1500

// maxWord is how long a word may be, in bytes. What is longer is no word of a language.
const maxWord = 24

// place says where a word stood. The same word means something else in a subject.
type place uint64

// The places. Each begins the hashes of its words.
const (
	inText    place = 0xcbf29ce484222325
	inSubject place = 0x9ae16a3b2f90404f
	inStart   place = 0x3949c7dec6a0a6e5 // of a text
	inLink    place = 0xc949c7dec6a0a6e5
)

const (
	prime = 0x100000001b3 // FNV-1a
	odd   = 0x9e3779b97f4a7c15
)

// The classes of what is no word. What a number, link or address is exactly tells nothing that
// holds for the next message.
const (
	aLink = iota + 1
	anAddress
	aPrice
	aPercentage
	aMixture
	aBang
	aNumber // and its length, up to 5
)

// of hashes a class.
func (p place) of(class int) uint64 { return mix(uint64(p) + uint64(class)*odd) }

// mix spreads what differs in few bits over all of them.
func mix(h uint64) uint64 {
	h ^= h >> 32
	h *= odd
	return h ^ h>>29
}

// kinds of bytes.
const (
	letter = 1 << iota
	digit
	wide  // the first byte of a character of a language that puts no spaces between words
	blank // ends a chunk
)

// kinds and lower are tables of what would be many comparisons for each byte.
var kinds, lower = func() (k, l [256]byte) {
	for c := range 256 {
		l[c] = byte(c)
		switch {
		case 'a' <= c && c <= 'z':
			k[c] = letter
		case 'A' <= c && c <= 'Z':
			k[c], l[c] = letter, byte(c)+'a'-'A'
		case '0' <= c && c <= '9':
			k[c] = digit
		case c == '\'':
			k[c] = letter
		case c <= ' ' || c == '<' || c == '>' || c == '"' || c == '(' || c == ')' || c == ',' || c == ';':
			k[c] = blank
		case 0xE3 <= c && c <= 0xED:
			k[c] = wide
		case c >= 0x80:
			k[c] = letter
		}
	}
	return k, l
}()

// scan reads the words of a text.
func (r *reader) scan(p place, text string) {
	r.last, r.last2 = 0, 0
	for i := 0; i < len(text); {
		if i == 0 || text[i-1] == '\n' {
			if p == inText && (text[i] == '>' || text[i] == '|') {
				r.quoted++
				end := strings.IndexByte(text[i:], '\n')
				if end < 0 {
					return
				}
				i += end + 1
				continue
			}
		}
		if kinds[text[i]] == blank {
			i++
			continue
		}
		end, colon, at := i, 0, 0
		for end < len(text) && kinds[text[end]] != blank {
			if c := text[end]; c == ':' {
				colon = end
			} else if c == '@' {
				at = end
			}
			end++
		}
		switch {
		case p == inText && colon > i && strings.HasPrefix(text[colon:end], "://"):
			r.feature(p, p.of(aLink), text, i, end, true)
		case at > i && end > at+1:
			r.feature(p, p.of(anAddress), text, i, end, true)
		default:
			r.chunk(p, text, i, end)
		}
		if r.read >= MaxWords {
			return
		}
		i = end
	}
}

// chunk reads the words between two blanks.
func (r *reader) chunk(p place, text string, i, end int) {
	for i < end {
		c := text[i]
		kind := kinds[c]
		if kind == 0 || c == 0xE2 && i+1 < end && text[i+1] == 0x80 { // typographic signs
			switch {
			case c == '!':
				r.feature(p, p.of(aBang), text, i, i+1, true)
			case c == 0xE2:
				i += 2
			}
			i++
			continue
		}
		if kind == wide {
			next := min(i+3, end)
			h := uint64(p)
			for _, c := range []byte(text[i:next]) {
				h = (h ^ uint64(c)) * prime
			}
			r.feature(p, mix(h), text, i, next, false)
			i = next
			continue
		}
		start, digits, h := i, 0, uint64(p)
		for ; i < end; i++ {
			c := text[i]
			kind := kinds[c]
			if kind != letter && kind != digit || c == 0xE2 && i+1 < end && text[i+1] == 0x80 {
				break
			}
			if kind == digit {
				digits++
			}
			l := lower[c]
			if 0x80 <= c && c <= 0x9E && text[i-min(i, 1)] == 0xC3 { // À to Þ
				l += 0x20
			}
			h = (h ^ uint64(l)) * prime
		}
		r.word(p, text, start, i, digits, h)
		r.upper(text[start:i])
	}
}

// word tells the classes of words apart.
func (r *reader) word(p place, text string, start, end, digits int, h uint64) {
	n, class := end-start, 0
	switch {
	case digits == 0 && n > maxWord:
		r.is(longWord, n < 80)
		return
	case digits > 0 && start > 0 && isMoney(text[:start]):
		class = aPrice
	case digits > 0 && end < len(text) && text[end] == '%':
		class = aPercentage
	case digits == n:
		class = aNumber + min(n, 5)
	case digits > 0 && n > 5:
		class = aMixture
	}
	if class > 0 {
		h = p.of(class)
	} else {
		h = mix(h)
	}
	r.feature(p, h, text, start, end, class > 0)
}

// isMoney says whether text ends with the sign of a currency.
func isMoney(text string) bool {
	return text[len(text)-1] == '$' || strings.HasSuffix(text, "€") || strings.HasSuffix(text, "£")
}

// upper counts letters.
func (r *reader) upper(word string) {
	for i := range len(word) {
		if 'A' <= word[i] && word[i] <= 'Z' {
			r.capitals++
		}
	}
	r.letters += len(word)
}
