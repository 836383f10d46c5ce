package harness

import (
	"bufio"
	"net"
	"strings"
	"testing"
	"time"
)

// The sink must reply to a complete message even if the next one is incomplete, because the client may be waiting
// for that reply.
func TestAnAnswerDoesNotWaitForTheNextMessage(t *testing.T) {
	client, server := net.Pipe()
	defer client.Close()
	received := 0
	go (&SMTPSink{Extensions: []string{"PIPELINING", "CHUNKING"}, OnMessage: func(ReceivedMessage) { received++ }}).Serve(server)
	const envelope = "MAIL FROM:<a@b.example>\r\nRCPT TO:<c@d.example>\r\n"
	go client.Write([]byte(envelope + "BDAT 5 LAST\r\nwhole" + envelope + "BDAT 10 LAST\r\nhalf"))
	client.SetReadDeadline(time.Now().Add(time.Minute))
	r := bufio.NewReader(client)
	for line := ""; !strings.HasPrefix(line, "250 2.0.0 kept"); {
		var err error
		if line, err = r.ReadString('\n'); err != nil {
			t.Fatalf("after %q: %v", line, err)
		}
	}
	if received != 1 {
		t.Errorf("%d messages were taken", received)
	}
}
