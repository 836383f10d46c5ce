package diagnose

import (
	"slices"
	"strings"

	"bsmtpd/api/wire"
)

// dutchComments translates the comments in configuration snippets. The translations are ASCII, because
// customers paste them into configuration files. Every phrase has a space, so none matches a login or a domain.
var dutchComments = strings.NewReplacer(
	"this is the default; do not leave it empty", "dit is de standaardwaarde; laat deze niet leeg",
	"if Postfix relays to another server, verify recipients there", "stuurt Postfix door naar een andere server, controleer ontvangers dan daar",
	"at the start of the acl_smtp_rcpt ACL", "aan het begin van de ACL acl_smtp_rcpt",
	"in the acl_smtp_rcpt ACL", "in de ACL acl_smtp_rcpt",
	"by default, all but ten messages of a connection wait for the next queue run",
	"standaard wachten na tien berichten per verbinding de overige op de volgende wachtrijverwerking",
	"in the main section, before the first", "in de hoofdsectie, voor de eerste",
	"in the transports section", "in de sectie transports",
	"in the authenticators section", "in de sectie authenticators",
	"add as the first router", "toevoegen als eerste router",
	"from the Scripts folder", "vanuit de map Scripts",
	"export the recipient list to send to us", "exporteer de adreslijst om naar ons te sturen",
	"an authoritative domain rejects unknown recipients", "een gezaghebbend domein weigert onbekende ontvangers",
	"SPF not checked; see the domain's page in the portal", "SPF niet gecontroleerd; zie de pagina van het domein in het portaal",
	"move spam to the Junk folder", "verplaats spam naar Ongewenste e-mail",
	"skip rblsmtpd for these addresses; do not set RELAYCLIENT", "sla rblsmtpd over voor deze adressen; zet RELAYCLIENT niet",
	"afterward, run", "voer daarna uit",
	"only if tcpserver supports IPv6", "alleen als tcpserver IPv6 ondersteunt",
	"add this to the SPF local rules", "voeg dit toe aan de lokale SPF-regels",
	"The White List tab does not skip the SPF check, and permits relaying.", "Het tabblad White List slaat de SPF-controle niet over en staat relayen toe.",
	"Kopano and Zarafa receive mail through a separate mail server, usually Postfix.", "Kopano en Zarafa ontvangen e-mail via een aparte mailserver, meestal Postfix.",
	"Apply the settings for that server, with these addresses", "Gebruik de instellingen voor die server, met deze adressen",
	"Unpatched qmail accepts every address. Install a recipient check such as chkuser,", "Zonder patches accepteert qmail elk adres. Installeer een ontvangercontrole zoals chkuser,",
	"or send us a list of your addresses", "of stuur ons een lijst van uw adressen",
	"In the mail settings of each domain, set mail for non-existent users to Reject.", "Kies in de e-mailinstellingen van elk domein Weigeren (Reject) voor niet-bestaande gebruikers.",
	"must list your users, for example from LDAP", "moet uw gebruikers bevatten, bijvoorbeeld uit LDAP",
	"Remove catch-all entries (@domain) from it and from", "Verwijder catch-all-regels (@domein) daaruit en uit",
	".cfg or /etc", ".cfg of /etc",
	"replace any line that starts with a colon", "vervang een eventuele regel die met een dubbele punt begint",
	"Standard qmail cannot authenticate to a smarthost. First have us register your fixed IP address,",
	"Standaard kan qmail niet inloggen bij een smarthost. Laat ons eerst uw vaste IP-adres registreren,",
	"or your mail will bounce. Without a fixed address, use Postfix.", "anders wordt uw e-mail geweigerd. Gebruik Postfix als u geen vast adres hebt.",
	"Plesk uses Postfix or qmail; see", "Plesk gebruikt Postfix of qmail; zie",
	"With Postfix, use the Postfix settings, or enter this smarthost in Plesk 18.0.64 or later",
	"Met Postfix: gebruik de instellingen voor Postfix, of vul in Plesk 18.0.64 of nieuwer deze smarthost in",
	"With qmail", "Met qmail",
	"Deliver all queued mail before you switch to Postfix, because Plesk discards it.", "Laat de wachtrij afleveren voordat u op Postfix overstapt, want Plesk gooit die weg.",
	"Kopano and Zarafa send mail through a separate mail server, usually Postfix. Set the smarthost there.",
	"Kopano en Zarafa versturen e-mail via een aparte mailserver, meestal Postfix. Stel de smarthost daar in.",
	"keep using that server; these are the defaults", "blijf die server gebruiken; dit zijn de standaardwaarden",
	"size, in kilobytes", "size, in kilobyte",
	"for Dovecot and Cyrus", "voor Dovecot en Cyrus",
	"cannot authenticate to a smarthost, and all its tenants share the same IP addresses,",
	"kan niet inloggen bij een smarthost en alle klanten delen dezelfde IP-adressen.",
	"so we cannot identify your mail. Let Microsoft 365 deliver outbound mail directly.",
	"Wij kunnen uw e-mail dus niet herkennen. Laat Microsoft 365 uitgaande e-mail zelf afleveren.",
	"required for authentication on Debian and Ubuntu", "nodig voor authenticatie op Debian en Ubuntu",
	"readable only by root; then run", "alleen leesbaar voor root; voer daarna uit",
	"readable only by its owner", "alleen leesbaar voor de eigenaar",
	"when prompted, enter", "log desgevraagd in met",
	"and the password", "en het wachtwoord",
	"run every ten minutes", "elke tien minuten uitvoeren",
	"put your own DNSBL and greylisting checks", "zet uw eigen DNSBL- en greylistingcontroles",
	"after these entries, in the same list", "hierachter, in dezelfde lijst",
	"If you also use smtpd_helo_restrictions or smtpd_sender_restrictions, start them with the same",
	"Gebruikt u ook smtpd_helo_restrictions of smtpd_sender_restrictions, begin die dan met dezelfde",
	"on Exchange 2010 and older, omit", "bij Exchange 2010 en ouder zonder",
	"append two days after pointing the MX records to us", "onderaan toevoegen als de MX-records twee dagen naar ons verwijzen",
	"run two days after pointing the MX records to us", "uitvoeren als de MX-records twee dagen naar ons verwijzen",
	"This affects every domain of the tenant: all their MX records must point to us.",
	"Dit geldt voor elk domein van de tenant: al hun MX-records moeten naar ons verwijzen.",
	"fail2ban can ban these addresses after five rejected recipients in ten minutes, which stops all your mail.",
	"fail2ban kan deze adressen blokkeren na vijf geweigerde ontvangers in tien minuten. U ontvangt dan geen e-mail meer.",
	"add them to every ignoreip that you have, or else use these two lines",
	"voeg ze toe aan elke bestaande ignoreip, of gebruik anders deze twee regels",
	"All mail reaches your server from these addresses, so an SPF check on your server",
	"Alle e-mail komt vanaf deze adressen binnen. Een SPF-controle op uw server zou dus",
	"would reject legitimate mail. Exempt these addresses; SPF is checked at the MX.",
	"legitieme e-mail weigeren. Sluit deze adressen uit; de MX controleert SPF al.",
)

// withDutchComments returns a copy of the snippets with their comments translated.
func withDutchComments(snippets []wire.Snippet) []wire.Snippet {
	snippets = slices.Clone(snippets)
	for i := range snippets {
		snippets[i].Text = dutchComments.Replace(snippets[i].Text)
	}
	return snippets
}
