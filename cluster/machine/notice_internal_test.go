package machine

import (
	"reflect"
	"testing"

	"bsmtpd/spool"
)

func TestOnlyNoticesGetPrependedHeaders(t *testing.T) {
	for kind, spec := range commands {
		payload := reflect.Zero(spec.payloadType).Interface()
		_, isNotice := payload.(noticeCommand)
		switch payload.(type) {
		case SendAnnouncement, spool.Digest, spool.NotifyProblems:
			isNotice = true
		}
		_, body := PrependToNotice(payload, []byte("body"), func() string { return "header " })
		if got := string(body) == "header body"; got != isNotice {
			t.Errorf("command %d (%T) has the body %q", kind, payload, body)
		}
	}
}

func TestPrependToNoticeKeepsTheCommandValid(t *testing.T) {
	const header = "A: b\r\n"
	for size, want := range map[int]int{10: 16, spool.ChunkBytes - 6: spool.ChunkBytes, spool.ChunkBytes - 5: spool.ChunkBytes - 5} {
		c := SendQuotaWarning{Login: "jansen", Notice: spool.Enqueue{Size: int64(size)}}
		payload, body := PrependToNotice(c, make([]byte, size), func() string { return header })
		if got := payload.(SendQuotaWarning); len(body) != want || got.Notice.Size != int64(want) || got.Login != c.Login {
			t.Errorf("a notice of %d bytes becomes %+v with %d bytes", size, got, len(body))
		}
	}
}
