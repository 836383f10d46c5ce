package attachment

import (
	"bytes"
	"compress/zlib"
	"strings"
	"testing"
)

// makeActiveMime wraps a compound file in the ActiveMime format, as Word does.
func makeActiveMime(t testing.TB, compound []byte) string {
	t.Helper()
	var out bytes.Buffer
	out.WriteString("ActiveMime\x00\x00\x01\xF0\x04\x00\x00\x00\xFF\xFF\xFF\xFF\x00\x00\x07\xF0\x00\x78\x00\x00\x04\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x8C\x00\x00")
	z := zlib.NewWriter(&out)
	_, _ = z.Write(compound)
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func makeMessage(name, content string) string {
	return "MIME-Version: 1.0\r\nContent-Type: multipart/related; boundary=\"x\"\r\n\r\n--x\r\nContent-Type: text/html\r\n\r\n<p>hello\r\n--x\r\n" +
		"Content-Location: file:///C:/x/" + name + "\r\nContent-Disposition: attachment; filename=\"" + name + "\"\r\nContent-Transfer-Encoding: base64\r\nContent-Type: application/x-mso\r\n\r\n" +
		base64Lines(content) + "\r\n--x--\r\n"
}

func TestMessagesAreDetectedByHeaders(t *testing.T) {
	for text, want := range map[string]bool{
		"Received: from a by b; Mon, 1 Jan 2024 00:00:00 +0000\r\nFrom: a\r\n\r\nhello":            true,
		"Return-Path: <a@example.net>\nReceived: from a\n by b\n\n":                                true,
		"From a@example.net Mon Jan  1 00:00:00 2024\nFrom: a\nTo: b\n\nhello":                     true,
		"X-Mozilla-Status: 0001\nX-Mozilla-Status2: 00000000\nFrom: a\n\n":                         true,
		"\r\n\r\nMIME-Version: 1.0\r\nContent-Type: text/html\r\n\r\n":                             true,
		"2024-01-01 00:00:00 ERROR: no space left\n2024-01-01 00:00:01 INFO: retrying\n":           false,
		"ERROR: no space left\nINFO: retrying\n":                                                   false,
		"Dear Ms Miller,\nplease find: the invoice\nFrom: us\nTo: you\n":                           false,
		"From the beginning, this was a bad idea.\nReceived: nothing\n":                            false,
		"BEGIN:VCARD\nVERSION:3.0\nFN:Anna\nEND:VCARD\n":                                           false,
		"name;street;town\nMiller;Main Street;York\n":                                              false,
		"Subject: minutes of the meeting, which one may save as a text, and which is no message\n": false,
	} {
		f := &file{names: []string{"a.txt"}, head: []byte(text)}
		if got := isMessage(f); got != want {
			t.Errorf("%v for %q", got, text)
		}
	}
}

func TestWhatIsAttachedToAMessageIsFound(t *testing.T) {
	wantClasses(t, "a.eml", makeMessage("setup.exe", setupExe), "a.eml › setup.exe windows-programs")
	wantClasses(t, "a.eml", makeMessage("a.eml", makeMessage("setup.exe", setupExe)), "a.eml › a.eml › setup.exe windows-programs")
	wantClasses(t, "a.doc", makeMessage("editdata.mso", makeActiveMime(t, readTestdata(t, "SimpleMacro.doc"))), "a.doc › editdata.mso old-macros")
	wantClasses(t, "a.eml", "From: a\nTo: b\n\nhello\nbegin 644 setup.exe\n$35J0  \n`\nend\n", "a.eml › setup.exe dos-programs")
}

func TestAMessageThatProgramsReadInTwoWaysIsReadInBoth(t *testing.T) {
	ambiguous := "Content-Type: text/plain\r\n" + makeMessage("setup.exe", setupExe) // two conflicting Content-Type headers
	wantClasses(t, "a.eml", ambiguous, "a.eml › setup.exe windows-programs")
	wantClasses(t, "a.eml", strings.Replace(makeMessage("setup.exe", setupExe), "\r\n\r\n", "\r\nContent-Type: text/plain\r\n\r\n", 1), "a.eml › setup.exe windows-programs")
}

func TestAReportWithTheHeaderOfAMessageAloneIsClean(t *testing.T) {
	header, _, _ := strings.Cut(makeMessage("a", "a"), "\r\n\r\n")
	wantClasses(t, "a.eml", header+"\r\n\r\n")
	wantClasses(t, "a.eml", header+"\r\n")
	wantClasses(t, "a.eml", header+"\r\n\r\nwhere is it?\r\n", "a.eml unreadable-files")
}

// der encodes an ASN.1 value with the given tag.
func der(tag byte, content string) string {
	n := len(content)
	return string([]byte{tag, 0x83, byte(n >> 16), byte(n >> 8), byte(n)}) + content
}

func TestSignedMailIsReadAndSealedMailIsLeftAlone(t *testing.T) {
	text := makeMessage("setup.exe", setupExe)
	signed := func(content string) string {
		return der(tagSequence, oidSignedData+der(0xA0, der(tagSequence, "\x02\x01\x01"+der(0x31, "")+
			der(tagSequence, "\x06\x09\x2A\x86\x48\x86\xF7\x0D\x01\x07\x01"+content)+der(0xA0, "certificates")+der(0x31, ""))))
	}
	wantClasses(t, "smime.p7m", signed(der(0xA0, der(tagOctetString, text))), "smime.p7m › setup.exe windows-programs")
	pieces := "\xA0\x80\x24\x80" + der(tagOctetString, text[:100]) + der(tagOctetString, text[100:]) + "\x00\x00\x00\x00"
	wantClasses(t, "smime.p7m", signed(pieces), "smime.p7m › setup.exe windows-programs")
	wantClasses(t, "smime.p7s", signed(""))
	wantClasses(t, "smime.p7m", strings.Replace(signed(""), oidSignedData, oidSignedData[:10]+"\x03", 1))
}

func TestAUUEncodedFileIsFound(t *testing.T) {
	wantClasses(t, "a.uue", "begin 644 setup.exe\n$35J0  \n`\nend\n", "a.uue › setup.exe dos-programs")
	wantClasses(t, "a.txt", "As you asked:\n\nbegin 644 a.txt\n#86)C\n`\nend\n")
	wantClasses(t, "a.txt", "We begin 644 days later\nbegin 644\n")
}

func TestAFileDeclaredAsAMessageIsOpened(t *testing.T) {
	forwarded := func(name, content string) string {
		return "MIME-Version: 1.0\r\nContent-Type: message/rfc822; name=\"" + name + "\"\r\n\r\n" + content
	}
	script, message := zipFromPairs(t, "a.js", "run()"), makeMessage("setup.exe", exe)
	wantClasses(t, "a.eml", forwarded("b.zip", script), "a.eml › b.zip › a.js windows-programs")
	wantClasses(t, "a.eml", forwarded("", script), "a.eml › an unnamed file › a.js windows-programs")
	wantClasses(t, "a.eml", forwarded("b.zip", message+script), "a.eml › b.zip › a.js windows-programs", "a.eml › b.zip › setup.exe windows-programs")
	wantClasses(t, "a.eml", forwarded("b.eml", "\r\n"+message), "a.eml › b.eml › setup.exe windows-programs")
	wantClasses(t, "a.eml", forwarded("b.pdf", "%PDF: 1\r\n"+message), "a.eml › b.pdf › setup.exe windows-programs")
	wantClasses(t, "a.eml", forwarded("Re: photos.zip", makeMessage("a.jpg", fakeJPEG(9000))))
}

func TestUUEncodedTextDoesNotHideTheAttachmentsOfAMessage(t *testing.T) {
	message := "MIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=outer\r\n\r\n--outer\r\n\r\nbegin 644 a.txt\r\n#86)C\r\n`\r\nend\r\n" +
		"--outer\r\nContent-Type: application/octet-stream; name=a.js\r\n\r\nrun()\r\n--outer--\r\n"
	wantClasses(t, "a.eml", message, "a.eml › a.js windows-programs")
}
