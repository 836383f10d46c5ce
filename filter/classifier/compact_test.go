package classifier

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"
)

const (
	directoryLetter = "Dear Sir or Madam,\r\n\r\nwe have entered your company in our regional business directory. You will find the proof of " +
		"your entry in our previous message. Please tell us before Friday whether the address and the telephone number are right, and we " +
		"will complete the entry for next year.\r\n"
	legalFooter = "This message and its attachments are confidential and meant only for the addressee. If you have received it by mistake, " +
		"tell the sender at once and delete every copy. We accept no liability for damage caused by electronic transmission, and our " +
		"general conditions, which are filed with the chamber of commerce, apply to all our work.\r\n"
)

func compactOf(t *testing.T, subject, body string) *CompactFingerprint {
	t.Helper()
	f := NewCompactFingerprint(summarize(t, plainMessage(subject, body)))
	return &f
}

func TestCompactFingerprintsMatchOnlyNearDuplicates(t *testing.T) {
	type text struct{ subject, body string }
	for name, c := range map[string]struct {
		a, b text
		want bool
	}{
		"another greeting and subject": {text{"Your entry", directoryLetter},
			text{"Directory 2027", strings.Replace(directoryLetter, "Sir or Madam", "Mrs Bakker", 1)}, true},
		"the subject and a long footer": {text{"Question", directoryLetter + legalFooter},
			text{"Question", "Could you bring the ladder back before the painter comes on Monday morning?\r\n" + legalFooter}, false},
		"a footer after a few words": {text{"Offer", "Did you see my last offer?\r\n" + legalFooter},
			text{"Friday", "Thanks, see you on Friday at ten at the notary\r\n" + legalFooter}, false},
		"no text, with the same subject and author": {text{"You have won", ""}, text{"You have won", ""}, true},
		"only the subject":                          {text{"Your entry", directoryLetter}, text{"Your entry", legalFooter}, false},
		"only a long footer": {text{"Lunch", "Shall we have lunch together on Thursday at the usual place near the station?\r\n" + legalFooter},
			text{"Keys", "The keys of the store room were left in the van again yesterday evening, sorry.\r\n" + legalFooter}, false},
		"short, with the same link": {text{"Invoice", "Please see the invoice at https://a.example/1\r\n"},
			text{"Invoice", "Please see the invoice at https://a.example/2\r\n"}, true},
		"short, with another link": {text{"Invoice", "Please see the invoice at https://a.example/1\r\n"},
			text{"Invoice", "Please see the invoice at https://b.example/1\r\n"}, false},
	} {
		a, b := compactOf(t, c.a.subject, c.a.body), compactOf(t, c.b.subject, c.b.body)
		if a.IsNearDuplicate(b) != c.want || b.IsNearDuplicate(a) != c.want {
			t.Errorf("%s: near duplicates: %v, want %v", name, !c.want, c.want)
		}
	}
}

func TestClassifyingYieldsTheSameFingerprintAndScore(t *testing.T) {
	msg := summarize(t, plainMessage("Your entry", directoryLetter))
	var c Classifier
	for _, store := range []TokenStore{nil, memStore{}} {
		result, f := c.ClassifyWithFingerprint(msg, store)
		if f != NewCompactFingerprint(msg) || result.Score != Classify(msg, store).Score {
			t.Errorf("with the store %v: score %v and fingerprint %v", store, result.Score, f)
		}
	}
}

// Stored fingerprints are compared with new ones for months, also after an upgrade.
func TestCompactFingerprintIsStable(t *testing.T) {
	got := hex.EncodeToString(compactOf(t, "Your entry", directoryLetter).Encode())
	const want = "77d8b217a676c3557f4a7c15d5307d81ed49ac836ffe93821c35cddc63f43cb1301631e1" +
		"0b6560dc42bc459080e36b67c26a8d55fd347d22f7ad5cae533939c81fa832b045f54107bad1e46546221de3824c82d8"
	if got != want {
		t.Errorf("the fingerprint is %s", got)
	}
}

func FuzzParseCompactFingerprint(f *testing.F) {
	f.Add(bytes.Repeat([]byte{7}, CompactFingerprintBytes))
	f.Add(make([]byte, CompactFingerprintBytes))
	f.Add([]byte("short"))
	f.Fuzz(func(t *testing.T, b []byte) {
		fingerprint, ok := ParseCompactFingerprint(b)
		if !ok {
			return
		}
		if !bytes.Equal(fingerprint.Encode(), b) || len(fingerprint.IndexKeys()) == 0 {
			t.Errorf("%x was parsed as %+v", b, fingerprint)
		}
	})
}
