package classifier

import (
	"strings"
	"testing"

	"bsmtpd/mail/mimeparse"
)

func saleFingerprint(name, site string) []byte {
	text := "From: info@jansen.example\r\nSubject: Our spring sale\r\n\r\nDear " + name + ",\r\nthis week all garden chairs, tables and " +
		"parasols cost half of their usual price, and we deliver them to your door without any charge. Order at https://" + site + "/sale before Friday.\r\n"
	summary, _ := mimeparse.Summarize(strings.NewReader(text), mimeparse.Primary)
	f := NewCompactFingerprint(&summary)
	return f.Encode()
}

func TestATextIsRecognizedUnderAnotherNameButNotWithOtherLinks(t *testing.T) {
	list := [][]byte{saleFingerprint("Anna", "jansen.example")}
	if !ContainsText(list, saleFingerprint("Bram", "jansen.example")) {
		t.Error("another name makes another text")
	}
	if ContainsText(list, saleFingerprint("Anna", "phishing.example")) {
		t.Error("other links make the same text")
	}
}
