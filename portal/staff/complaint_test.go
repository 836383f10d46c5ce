package staff

import (
	"fmt"
	"slices"
	"testing"
)

// The source of a complaint starts with its own Received fields. The quoted header that follows identifies the
// sender of the spam.
func TestQuotedHeaderIsCheckedFirst(t *testing.T) {
	text := "Received: from desk by us; 2\nFrom: desk@else.example\n\nStop it!\r\n\r\n> Received: from mx by else; 1\n> Received: from pc\n> \tby us; 0\n> From: x\n>\n> You have won\n"
	if got := fmt.Sprintf("%q", receivedByBlock(text)); got != `[[" from mx by else; 1" " from pc \tby us; 0"] [" from desk by us; 2"]]` {
		t.Error(got)
	}
	if got := receivedByBlock("Received: from desk by us; 2\n\nHello\n"); got != nil {
		t.Errorf("one header alone: %q", got)
	}
}

func TestReceivedHeadersAreFoundInPastedText(t *testing.T) {
	want := []string{" from pc ([192.0.2.10]) by mx1.provider.example with ESMTP; Sat, 19 Dec 2026 23:04:05 +0000", " from b by c; now"}
	for name, text := range map[string]string{
		"whole":  "Received: from pc ([192.0.2.10])\r\n by mx1.provider.example with ESMTP;\r\n Sat, 19 Dec 2026 23:04:05 +0000\r\nReceived: from b by c; now\r\nFrom: x\r\n",
		"quoted": "Stop it!\n\n> Received: from pc ([192.0.2.10])\n>  by mx1.provider.example with ESMTP;\n>  Sat, 19 Dec 2026 23:04:05 +0000\n> Subject: a\n>  b\n> received: from b by c; now\n>\n> Hello\n",
		"moved":  "Received: from pc ([192.0.2.10])\nby mx1.provider.example with ESMTP;\nSat, 19 Dec 2026 23:04:05 +0000\nReceived: from b by c; now",
	} {
		if got := receivedHeaders(text); !slices.Equal(got, want) {
			t.Errorf("%s: %q", name, got)
		}
	}
}
