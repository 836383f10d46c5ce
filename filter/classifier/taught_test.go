package classifier

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"bsmtpd/mail/mimeparse"
)

// memory keeps lessons as filter/learned does: sums, in whatever order.
type memory map[uint64]Count

func (m memory) Counts(marks []uint64, counts []Count) {
	for i, mark := range marks {
		counts[i] = m[mark]
	}
}

func (m memory) teach(v *mimeparse.Summary, spam, ham int) {
	for _, mark := range Lesson(v) {
		c := m[mark]
		m[mark] = Count{uint32(int(c.Spam) + spam), uint32(int(c.Ham) + ham)}
	}
}

// The words of a business and of its customers' unwanted mail. No model knows them.
var (
	office = strings.Fields("rechnung lieferung termin besprechung angebot vertrag werkstatt montag kollege bericht entwurf zeichnung " +
		"maschine auftrag lager versand muster planung urlaub protokoll änderung freigabe baustelle fenster")
	casino = strings.Fields("gewinn bonus einzahlung spielautomat roulette freispiele jackpot glück auszahlung willkommensbonus " +
		"einsatz gratis registrieren sofort casino spieler karten chance millionen exklusiv")
	common = strings.Fields("und der die das ist nicht mit von haben werden sich auch für einen wir können bitte noch nach über heute wenn dann")
)

// write makes up a letter: half of it are words that all have.
func write(tb testing.TB, chance *rand.Rand, theme []string) *mimeparse.Summary {
	tb.Helper()
	var text []string
	for range 60 {
		text = append(text, common[chance.IntN(len(common))], theme[chance.IntN(len(theme))])
	}
	return look(tb, fmt.Sprintf("From: Karl <karl%d@example.de>\nTo: Anna <anna@example.net>\nSubject: %s\n"+
		"Message-ID: <%d@example.de>\nDate: Mon, 2 Jan 2026 15:04:05 +0100\n\n%s\n",
		chance.IntN(1000), theme[chance.IntN(len(theme))], chance.Uint32(), strings.Join(text, " ")))
}

func chance() *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }

func TestOneLessonIsEnoughForTheNextAlmostEqualMessage(t *testing.T) {
	c, m := chance(), memory{}
	letter := write(t, c, office)
	if v := Judge(letter, m); v.Unwanted() {
		t.Fatalf("an ordinary letter is unwanted before anything was taught: %+v", v)
	}
	m.teach(letter, 1, 0)
	other := *letter
	other.Texts = slices.Clone(letter.Texts)
	other.Texts[0].Text = "Liebe Anna 4711, " + letter.Texts[0].Text + " Grüße 0815"
	other.Header = mimeparse.Header{{Name: "From", Value: "else@example.org"}, {Name: "To", Value: "anna@example.net"}, {Name: "Subject", Value: "Hallo"}}
	v := Judge(&other, m)
	if !v.Unwanted() || !slices.Contains(v.Reasons, "similar to a message trained as unwanted") {
		t.Errorf("almost the same message is wanted: %+v", v)
	}
	for range 50 {
		if v := Judge(write(t, c, office), m); v.Unwanted() {
			t.Fatalf("one lesson spoils other letters: %+v", v)
		}
	}
	m.teach(letter, -1, 0)
	if with, without := Judge(letter, m), Judge(letter, nil); with.Score != without.Score {
		t.Errorf("a lesson that was taken back leaves %f, and %f was before", with.Score, without.Score)
	}
}

func TestSomeHundredLessonsChangeTheVerdictOfTheirLike(t *testing.T) {
	c, m := chance(), memory{}
	for range 150 {
		m.teach(write(t, c, casino), 1, 0)
		m.teach(write(t, c, office), 0, 1)
	}
	caught, lost, moved := 0, 0, 0.0
	for range 100 {
		bad := write(t, c, casino)
		v := Judge(bad, m)
		moved += v.Score - Judge(bad, nil).Score
		if v.Unwanted() {
			caught++
		}
		if Judge(write(t, c, office), m).Unwanted() {
			lost++
		}
	}
	t.Logf("of 100 unwanted letters %d are marked, of 100 wanted %d; scores moved by %.2f", caught, lost, moved/100)
	if moved/100 < 0.7 || lost > 0 {
		t.Error("lessons hardly count, or hit the wrong ones")
	}
}

func TestAFewWrongLessonsDoNoHarm(t *testing.T) {
	c, m := chance(), memory{}
	for range 100 {
		m.teach(write(t, c, casino), 1, 0)
		m.teach(write(t, c, office), 0, 1)
	}
	for range 10 {
		m.teach(write(t, c, office), 1, 0)
	}
	for range 100 {
		if v := Judge(write(t, c, office), m); v.Unwanted() {
			t.Fatalf("ten wrong lessons among 200 make a letter unwanted: %+v", v)
		}
	}
}

// Most people only say what they do not want. Their language must not suffer from it.
func TestUnwantedMailInALanguageDoesNotSpoilTheLanguage(t *testing.T) {
	c, m := chance(), memory{}
	for range 300 {
		m.teach(write(t, c, casino), 1, 0)
	}
	for range 100 {
		if v := Judge(write(t, c, office), m); v.Unwanted() {
			t.Fatalf("a letter is unwanted for the words of its language: %+v", v)
		}
	}
}

func TestALessonIsSmall(t *testing.T) {
	var text strings.Builder
	for i := range 100_000 {
		fmt.Fprintf(&text, "wort%c%c%c http://host%d.example/ ", 'a'+i%26, 'a'+i/26%26, 'a'+i/676%26, i)
	}
	if n := len(Lesson(look(t, "Subject: long\n\n"+text.String()))); n > MaxMarks || n < MaxMarks/2 {
		t.Errorf("a lesson has %d marks; at most %d are allowed", n, MaxMarks)
	}
}
