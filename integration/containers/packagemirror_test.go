//go:build integration

package containers

// mirrorUnit runs the unit of a mirror, from one folder of the machine's cluster to another.
func (m machine) mirrorUnit() {
	const unit = "ringkv-mirror@app"
	awaitPause := func(status string) {
		m.t.Helper()
		m.await("systemctl show --value --property SubState " + unit + " | grep -x auto-restart")
		if got := m.run("systemctl show --value --property ExecMainStatus " + unit); got != status {
			m.t.Errorf("the mirror has failed with status %s, want %s", got, status)
		}
		if got := m.run("systemctl show --value --property RestartUSec " + unit); got != "20s" {
			m.t.Errorf("after status %s, the mirror pauses for %s", status, got)
		}
	}
	m.run("dpkg -i ringkv_*.deb\n" + editSettings + "\nsystemctl start ringkv-node ringkv-gateway")
	m.await("ringkv put app/a first")

	m.run("systemctl start " + unit + " || true") // without settings
	awaitPause("2")
	m.run("systemctl stop " + unit)

	m.run(`install -m 640 /usr/share/ringkv/default/ringkv-mirror /etc/default/ringkv-mirror-app
		echo 'RINGKV_MIRROR="-from localhost:8001 app/ copy/"' >>/etc/default/ringkv-mirror-app
		systemctl enable --now ` + unit)
	m.await("ringkv get copy/a")
	if got := m.run("stat -c %U /proc/" + m.pid(unit)); got != "ringkv" {
		m.t.Errorf("the mirror runs as %s", got)
	}

	m.run("ringkv put copy/b foreign; ringkv put app/b second")
	awaitPause("1")
	m.run("ringkv rm copy/b")
	m.await("ringkv get copy/b")

	m.run("kill -KILL " + m.pid(unit))
	awaitPause("9")
	m.run("systemctl restart " + unit)

	before := m.pid(unit)
	m.run("dpkg -i ringkv_*.deb")
	if after := m.pid(unit); after == before || after == "0" {
		m.t.Errorf("after an upgrade, the mirror's process is %s, and was %s", after, before)
	}

	m.await("ringkv promote copy/")
	awaitPause("1")

	m.run("ringkv mirror -from localhost:8001 -replace app/ copy/; systemctl restart " + unit + "; dpkg --remove ringkv")
	if left := m.run("grep -lsx ringkv /proc/[0-9]*/comm || true; find /etc/systemd -name 'ringkv-mirror*'"); left != "" {
		m.t.Errorf("the removal leaves a mirror running or enabled: %s", left)
	}
}
