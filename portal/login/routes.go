// Package login serves the portal pages for logging in and out, by password, link, passkey or OpenID Connect, and the
// pages on which users manage their own credentials and sessions.
package login

import (
	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// Register adds the login pages and the pages under /me.
func Register(s *web.Site) {
	s.Mux.HandleFunc("GET /login", s.Public(showLogin))
	s.Mux.HandleFunc("POST /login", s.Public(logIn))
	s.Mux.HandleFunc("GET /login/code", s.Public(showCodeForm))
	s.Mux.HandleFunc("POST /login/code", s.Public(submitCode))
	s.Mux.HandleFunc("POST /login/link", s.Public(sendLink))
	s.Mux.HandleFunc("GET /link", s.Public(showLinkForm))
	s.Mux.HandleFunc("POST /link", s.Public(redeemLink))
	s.Mux.HandleFunc("GET "+wire.InboxPath, s.Public(showInboxForm))
	s.Mux.HandleFunc("GET "+wire.InboxPath+"/{code...}", s.Public(showInboxForm))
	s.Mux.HandleFunc("POST "+wire.InboxPath, s.Public(openInbox))
	s.Mux.HandleFunc("POST /login/passkey/ask", s.Public(passkeyLoginOptions))
	s.Mux.HandleFunc("POST /login/passkey", s.Public(logInWithPasskey))
	s.Mux.HandleFunc("GET /login/staff", s.Public(startOIDC))
	s.Mux.HandleFunc("GET "+OIDCCallbackPath, s.Public(finishOIDC))
	s.Mux.HandleFunc("POST /logout", s.Public(logOut)) // also works while the rate limit rejects pages
	s.Mux.HandleFunc("GET /language", s.Public(setLanguage))
	registerProfile(s)
}
