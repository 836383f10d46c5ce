package attachment

import (
	"crypto/sha1"
	"encoding/binary"
	"strings"
	"testing"
)

// lockedSlides reads the test document whose password is "hello".
func lockedSlides(t *testing.T) (d *document, main *entry, edit int64) {
	s, err := openSectors(read(t, "Password_Protected-hello.ppt"))
	if err != nil {
		t.Fatal(err)
	}
	d = &document{l: Begin(Usual()), f: &file{names: []string{"a.ppt"}}, s: s, in: s.root}
	user, err := d.l.stream(s, s.root.find("Current User"))
	if err != nil {
		t.Fatal(err)
	}
	return d, s.root.find("PowerPoint Document"), int64(binary.LittleEndian.Uint32(user[16:]))
}

func TestAPresentationWithAKnownPasswordIsDecrypted(t *testing.T) {
	d, main, edit := lockedSlides(t)
	if err := d.locked(main, edit, "wrong"); err != errEncrypted {
		t.Errorf("with a wrong password: %v", err)
	}
	if err := d.locked(main, edit, "hello"); err != nil {
		t.Errorf("with the right one: %v", err)
	}
	p := &slides{d: d, r: d.s.view(main), places: map[uint32]int64{}}
	if err := p.findParts(edit); err != nil {
		t.Fatal(err)
	}
	_, how := p.record(p.places[p.lock], 4096)
	how = append([]byte{1, 0}, how...)
	head := make([]byte, recordHead)
	if _, err := p.r.ReadAt(head, p.places[1]); err != nil {
		t.Fatal(err)
	}
	if kind := binary.LittleEndian.Uint16(decrypted(keyOf("hello", how, 1), head)[2:]); kind != 0x03E8 {
		t.Errorf("the first part is a record of kind %#x, not the document", kind)
	}
}

// aLockedPresentation has one part, a compound file, encrypted with a password.
func aLockedPresentation(password, compound string) map[string]string {
	how := u16(2) + u16(2) + u32(4) + u32(32) + strings.Repeat("\x00", 16) + u32(128) + strings.Repeat("\x00", 12)
	how += u32(16) + strings.Repeat("s", 16)
	key := keyOf(password, []byte("\x01\x00"+how+strings.Repeat("\x00", 40)), 0)
	verifier := strings.Repeat("v", 16)
	hash := sha1.Sum([]byte(verifier))
	locked := string(decrypted(key, []byte(verifier+string(hash[:]))))
	how += locked[:16] + u32(20) + locked[16:]

	slide := func(kind int, content string) string { return u16(0) + u16(kind) + u32(len(content)) + content }
	lock := slide(recordLock, how)
	part := string(decrypted(keyOf(password, []byte("\x01\x00"+how), 7), []byte(slide(recordObject, compound))))
	places := slide(recordPlaces, u32(7|1<<20)+u32(len(lock))+u32(9|1<<20)+u32(0))
	edit := slide(recordEdit, u32(0)+u32(0)+u32(0)+u32(len(lock+part))+strings.Repeat("\x00", 12)+u32(9))
	return map[string]string{"PowerPoint Document": lock + part + places + edit,
		"Current User": u32(0) + u32(0) + u32(0) + u32(lockedToken) + u32(len(lock+part+places))}
}

func TestAPresentationThatOpensWithoutAQuestionIsLookedInto(t *testing.T) {
	project := string(made{streams: aProject(map[string]string{"M": asModule("Attribute\nSub A()\nBeep\nEnd Sub")})}.bytes())
	expect(t, "a.pps", made{streams: aLockedPresentation(slidesPassword, project)}.bytes(), "a.pps has macros in 1 module [old-macros]")
	expect(t, "a.pps", made{streams: aLockedPresentation("secret", project)}.bytes(), "a.pps is encrypted [encrypted-files]")
}
