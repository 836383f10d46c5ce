package notice

import (
	"io"
	"mime/quotedprintable"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/mailgen"
)

func TestBurstAlarmGivesTheFiguresAndAnnouncesNoRestriction(t *testing.T) {
	alarm := &relay.BurstAlarm{Client: relay.Client{Login: "jansen", Server: "exchange"}, At: 1_766_966_400_000_000, Recipients: 500, Threshold: 250}
	for locale, phrases := range map[mailgen.Locale][]string{
		"":            {"Server jansen/exchange is sending far more", "2025-12-29 00:00 UTC", "to 500 recipients", "above 250 recipients", "does not restrict"},
		mailgen.Dutch: {"Server jansen/exchange verzendt veel meer", "naar 500 ontvangers", "meer dan 250 ontvangers", "niet tot een beperking"},
	} {
		_, message, err := composeBurst(testBase("mx.provider.example", alarm.At).newDraft(Recipients{To: someone, Locale: locale}), alarm).encode()
		if err != nil {
			t.Fatal(err)
		}
		header, body, _ := strings.Cut(string(message), crlf+crlf)
		decoded, err := io.ReadAll(quotedprintable.NewReader(strings.NewReader(body)))
		if err != nil {
			t.Fatal(err)
		}
		text := strings.Join(strings.Fields(header+" "+string(decoded)), " ")
		for _, phrase := range phrases {
			if !strings.Contains(text, phrase) {
				t.Errorf("%q is missing in:\n%s", phrase, message)
			}
		}
	}
}
