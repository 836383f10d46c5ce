package demo

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"strings"
	"time"

	"github.com/emersion/go-smtp"
)

// htmlMessageTemplate demonstrates webmail with an HTML body, an inline image and an attachment. Its arguments are
// the recipient, the date and the base64-encoded image.
const htmlMessageTemplate = `From: "Anna Smit" <anna@dakwerk.example>
To: <%s>
Cc: "Pieter de Wit" <pieter@dewit.example>
Subject: Planning van de dakkapel
Date: %s
Message-ID: <planning.demo@dakwerk.example>
MIME-Version: 1.0
Content-Type: multipart/mixed; boundary=all

--all
Content-Type: multipart/related; boundary=page

--page
Content-Type: text/html; charset=utf-8

<p><img src="cid:logo" alt="Dakwerk"></p><h2 style="color:#0a6175">Beste Kees,</h2>
<p>Hierbij de planning van de dakkapel. De tekening staat op <a href="https://dakwerk.example/">onze site</a>.</p>
<table border="1" cellpadding="6" style="border-collapse:collapse"><tr><th>Dag</th><th>Werk</th></tr>
<tr><td>maandag</td><td>steiger</td></tr><tr><td>dinsdag</td><td>plaatsen</td></tr></table><p>Groeten, Anna</p>
--page
Content-Type: image/png; name=logo.png
Content-ID: <logo>
Content-Transfer-Encoding: base64

%s
--page--
--all
Content-Type: text/csv
Content-Disposition: attachment; filename=planning.csv

maandag,steiger
--all--
`

// fillMailboxes sends sample mail to customers' mailboxes, for viewing in webmail.
func (p *sampleProvider) fillMailboxes() error {
	logo := image.NewRGBA(image.Rect(0, 0, 120, 24))
	draw.Draw(logo, logo.Rect, image.NewUniform(color.RGBA{0xb4, 0x53, 0x1f, 0xff}), image.Point{}, draw.Src)
	var logoPNG bytes.Buffer
	if err := png.Encode(&logoPNG, logo); err != nil {
		return err
	}
	conn, err := p.dial()
	if err != nil {
		return err
	}
	c := smtp.NewClient(conn)
	defer c.Close()
	for _, to := range []string{"jansen@lijnwerk.example", "smith@lijnwerk.example", mailboxUser} {
		for _, msg := range hamMessages[2:5] {
			if err := p.sendSample(c, msg, to); err != nil {
				return err
			}
		}
		data := fmt.Sprintf(htmlMessageTemplate, to, p.clock.now().Format(time.RFC1123Z), base64.StdEncoding.EncodeToString(logoPNG.Bytes()))
		if err := c.SendMail("anna@dakwerk.example", []string{to}, strings.NewReader(data)); err != nil {
			return err
		}
	}
	return c.Quit()
}
