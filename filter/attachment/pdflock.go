package attachment

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/md5"
	"crypto/rc4"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/binary"
	"io"
	"regexp"
	"strconv"
)

// Most encrypted PDF documents open without a password: they only forbid printing or copying. Readers
// try the empty one, and so do we (ISO 32000-1, 7.6.3; ISO 32000-2, 7.6.4, for the later kinds).

var (
	lockAt     = regexp.MustCompile(`/Encrypt\s*(?:(\d+)\s+(\d+)\s+R|<<)`)
	lockID     = regexp.MustCompile(`/ID\s*\[\s*(?:\(((?:\\[\s\S]|[^\\)])*)\)|<([0-9A-Fa-f\s]*)>)`)
	lockNumber = regexp.MustCompile(`/(R|P|Length)\s+(-?\d+)`)
	lockText   = regexp.MustCompile(`/(O|UE?)\s*(?:\(((?:\\[\s\S]|[^\\)])*)\)|<([0-9A-Fa-f\s]*)>)`)
	lockNoMeta = regexp.MustCompile(`/EncryptMetadata\s+false`)
)

// pdfLock is what a document says of its passwords.
type pdfLock struct {
	revision, bits int
	rights         uint32
	owner, user    []byte
	userKey        []byte
	id             []byte
	noMeta         bool
	aes            bool
	secret         []byte // the key of all content; nil: nobody can read it without a password
}

// lockOf is how a document is encrypted; nil: it is not.
func lockOf(all []byte) *pdfLock {
	at := -1
	for one := range places(all, "/Encrypt") {
		if lockAt.Match(all[one:min(len(all), one+64)]) { // no other word that begins like it
			at = one
		}
	}
	if at < 0 {
		return nil
	}
	m := lockAt.FindSubmatchIndex(all[at:min(len(all), at+64)])
	begin := at + m[1]
	if m[2] >= 0 {
		head := string(all[at+m[2]:at+m[3]]) + " " + string(all[at+m[4]:at+m[5]]) + " obj"
		i := bytes.LastIndex(all, []byte(head))
		for i > 0 && all[i-1] >= '0' && all[i-1] <= '9' { // of object 145, not 45
			i = bytes.LastIndex(all[:i], []byte(head))
		}
		if i < 0 {
			return nil // it says that it is encrypted, and not how: no reader opens it
		}
		begin = i + len(head)
	}
	text := all[begin:min(len(all), begin+maxDictionaryText)]
	if !bytes.Contains(text, []byte("/Standard")) {
		return &pdfLock{} // for the owner of a certificate
	}
	lock := newPDFLock(text)
	if len(lock.user) < 32 || len(lock.owner) < 32 {
		return nil // it does not say how, either
	}
	if m := lockID.FindSubmatch(all[max(0, at-maxDictionaryText):min(len(all), at+maxDictionaryText)]); m != nil {
		lock.id = pdfBytes(m[1], m[2])
	}
	if lock.opens() {
		lock.secret = lock.key()
	}
	return lock
}

func newPDFLock(text []byte) *pdfLock {
	numbers, texts := map[string]int64{}, map[string][]byte{}
	for _, m := range lockNumber.FindAllSubmatch(text, -1) {
		n, _ := strconv.ParseInt(string(m[2]), 10, 64)
		key := string(m[1])
		if _, found := numbers[key]; !found && (key != "Length" || n >= 40) { // a shorter one is that of a filter, in bytes
			numbers[key] = n
		}
	}
	for _, m := range lockText.FindAllSubmatch(text, -1) {
		if key := string(m[1]); texts[key] == nil {
			texts[key] = pdfBytes(m[2], m[3])
		}
	}
	bits := numbers["Length"]
	switch {
	case numbers["R"] == 4:
		bits = 128
	case bits == 0 || numbers["R"] == 2:
		bits = 40
	}
	return &pdfLock{revision: int(numbers["R"]), bits: int(bits), rights: uint32(numbers["P"]),
		owner: texts["O"], user: texts["U"], userKey: texts["UE"], aes: bytes.Contains(text, []byte("/AESV")), noMeta: lockNoMeta.Match(text)}
}

// padding stands for what a password lacks of 32 bytes.
const padding = "\x28\xBF\x4E\x5E\x4E\x75\x8A\x41\x64\x00\x4E\x56\xFF\xFA\x01\x08\x2E\x2E\x00\xB6\xD0\x68\x3E\x80\x2F\x0C\xA9\xFE\x64\x53\x69\x7A"

// opens reports whether the empty password opens the document.
func (p *pdfLock) opens() bool {
	if p.revision >= 5 {
		return len(p.user) >= 48 && len(p.userKey) >= 32 && bytes.Equal(p.hash(p.user[32:40]), p.user[:32])
	}
	if p.bits > 128 || p.revision < 2 {
		return false
	}
	key := p.key()
	if p.revision == 2 {
		return bytes.HasPrefix([]byte(padding), crypt(key, p.user))
	}
	sum := md5.Sum(append([]byte(padding), p.id...))
	text := sum[:]
	for i := range 20 {
		one := bytes.Clone(key)
		for j := range one {
			one[j] ^= byte(i)
		}
		text = crypt(one, text)
	}
	return bytes.Equal(text, p.user[:16])
}

// hash is that of the empty password with some salt, since revision 5.
func (p *pdfLock) hash(salt []byte) []byte {
	sum := sha256.Sum256(salt)
	if p.revision == 5 {
		return sum[:]
	}
	return manyRounds(sum[:])
}

// key is that of the empty password (algorithm 2), since revision 5 encrypted with it (algorithm 2.A).
func (p *pdfLock) key() []byte {
	if p.revision >= 5 {
		out := bytes.Clone(p.userKey[:32])
		block, err := aes.NewCipher(p.hash(p.user[40:48]))
		if err != nil {
			return nil
		}
		cipher.NewCBCDecrypter(block, make([]byte, aes.BlockSize)).CryptBlocks(out, out)
		return out
	}
	text := append([]byte(padding), p.owner[:32]...)
	text = binary.LittleEndian.AppendUint32(text, p.rights)
	text = append(text, p.id...)
	if p.revision >= 4 && p.noMeta {
		text = append(text, 0xFF, 0xFF, 0xFF, 0xFF)
	}
	sum := md5.Sum(text)
	if p.revision >= 3 {
		for range 50 {
			sum = md5.Sum(sum[:p.bits/8])
		}
	}
	return sum[:p.bits/8]
}

func crypt(key, text []byte) []byte {
	c, err := rc4.NewCipher(key)
	if err != nil {
		return nil
	}
	out := make([]byte, len(text))
	c.XORKeyStream(out, text)
	return out
}

// manyRounds is what revision 6 makes of the first hash, for the empty password (algorithm 2.B).
func manyRounds(sum []byte) []byte {
	for round := 0; ; round++ {
		text := bytes.Repeat(sum, 64)
		block, err := aes.NewCipher(sum[:16])
		if err != nil {
			return nil
		}
		cipher.NewCBCEncrypter(block, sum[16:32]).CryptBlocks(text, text)
		rest := 0
		for _, c := range text[:16] {
			rest += int(c)
		}
		switch rest % 3 {
		case 0:
			one := sha256.Sum256(text)
			sum = one[:]
		case 1:
			one := sha512.Sum384(text)
			sum = one[:]
		case 2:
			one := sha512.Sum512(text)
			sum = one[:]
		}
		if round >= 63 && int(text[len(text)-1]) <= round-32 {
			return sum[:32]
		}
	}
}

// keyOf is that of one object (algorithm 1).
func (p *pdfLock) keyOf(o id) []byte {
	if p.revision >= 5 {
		return p.secret
	}
	text := append(bytes.Clone(p.secret), byte(o.number), byte(o.number>>8), byte(o.number>>16), byte(o.generation), byte(o.generation>>8))
	if p.aes {
		text = append(text, "sAlT"...)
	}
	sum := md5.Sum(text)
	return sum[:min(len(sum), len(p.secret)+5)]
}

// open decrypts the content of an object.
func (p *pdfLock) open(o id, r io.Reader) io.Reader {
	if p == nil {
		return r
	}
	if p.aes {
		block, err := aes.NewCipher(p.keyOf(o))
		if err != nil {
			return r
		}
		return &blocks{r: r, block: block}
	}
	c, err := rc4.NewCipher(p.keyOf(o))
	if err != nil {
		return r
	}
	return cipher.StreamReader{S: c, R: r}
}

// text decrypts one that stands in an object.
func (p *pdfLock) text(o id, text []byte) []byte {
	if p == nil {
		return text
	}
	out, _ := io.ReadAll(p.open(o, bytes.NewReader(text)))
	return out
}

// blocks decrypts AES whose first block says how to begin. At the end stand up to 16 bytes that fill the
// last block, each with their number.
type blocks struct {
	r     io.Reader
	block cipher.Block
	mode  cipher.BlockMode
	next  []byte // was read, and may be the last
	out   []byte // was decrypted, and not given yet
}

func (b *blocks) Read(p []byte) (int, error) {
	if b.mode == nil {
		begin := make([]byte, aes.BlockSize)
		if _, err := io.ReadFull(b.r, begin); err != nil {
			return 0, io.EOF
		}
		b.mode = cipher.NewCBCDecrypter(b.block, begin)
		b.fill()
	}
	for len(b.out) == 0 {
		if len(b.next) == 0 {
			return 0, io.EOF
		}
		text := b.next
		b.mode.CryptBlocks(text, text)
		if b.fill(); len(b.next) == 0 {
			if extra := int(text[len(text)-1]); extra <= aes.BlockSize {
				text = text[:len(text)-extra]
			}
		}
		b.out = text
	}
	n := copy(p, b.out)
	b.out = b.out[n:]
	return n, nil
}

// fill reads what comes next, in whole blocks.
func (b *blocks) fill() {
	next := make([]byte, headSize)
	n, _ := io.ReadFull(b.r, next)
	b.next = next[:n-n%aes.BlockSize]
}
