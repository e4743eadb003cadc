//! The group's client CA and revocation lists apply wherever the store is served.

use rcgen::{CertificateParams, CertifiedIssuer, KeyPair, date_time_ymd};

use super::restore::{back_up, restore};
use super::*;

type Ca = CertifiedIssuer<'static, KeyPair>;

/// The serial numbers of the clients' certificates.
const CLIENTS: [u64; 2] = [7, 8];

fn with_tls() -> Setup {
    Setup::kv()
        .options(json!({"tls": {"certFile": "/var/lib/quorate/crt", "keyFile": "/var/lib/quorate/key"}}))
}

fn with_ca() -> Setup {
    with_tls()
        .options(json!({"clientCaFile": "/var/lib/quorate/crt", "clientCrlFile": "/var/lib/quorate/crl"}))
}

/// Gives a machine its own issue of a list, which the first one has in DER.
fn revoke(machines: &Machines, ca: &Ca, number: usize, serial: u64) -> anyhow::Result<()> {
    let revoked = rcgen::RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: date_time_ymd(2026, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let list = rcgen::CertificateRevocationListParams {
        this_update: date_time_ymd(2026, 1, 1),
        next_update: date_time_ymd(2026, 2, 1),
        crl_number: (number as u64).into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let list = list.signed_by(ca)?;
    let bytes = if number == 1 {
        list.der().to_vec()
    } else {
        list.pem()?.into_bytes()
    };
    machines.write_file(number, "crl", bytes).map(drop)
}

/// Waits until a machine serves these of [`CLIENTS`], and checks that it serves no other client.
fn admits(machines: &Machines, number: usize, expected: &[u64]) -> anyhow::Result<()> {
    let read = |scheme| {
        curl(format!(
            "{scheme}://10.0.0.{number}:2391/v1/kv/a?consistent=false"
        ))
        .args(["--insecure"])
    };
    eventually(&format!("machine {number} admits {expected:?}"), DEADLINE, || {
        for stranger in [read("http"), read("https")] {
            assert!(
                responds(stranger, 200).is_err(),
                "machine {number} serves a client without a certificate"
            );
        }
        let is_served = |serial: &u64| {
            let pem = machines.scratch().join(serial.to_string()).display().to_string();
            responds(read("https").args(["--cert", &pem]), 200).is_ok()
        };
        let served = Vec::from_iter(CLIENTS.into_iter().filter(is_served));
        ensure!(served == expected, "{served:?}");
        Ok(())
    })
}

#[test]
fn machine_cache_and_restored_group_without_the_files_enforce_those_of_the_group() -> anyhow::Result<()> {
    let ca = Ca::self_signed(
        CertificateParams::new(["store".to_owned()])?,
        KeyPair::generate()?,
    )?;
    with_ca().spares(1).on_idle_machines(|machines| {
        for serial in CLIENTS {
            let (mut params, key) = (CertificateParams::default(), KeyPair::generate()?);
            params.serial_number = Some(serial.into());
            let pem = params.signed_by(&key, &ca)?.pem() + &key.serialize_pem();
            fs::write(machines.scratch().join(serial.to_string()), pem)?;
        }
        for number in 1..=CACHE {
            machines.write_file(number, "crt", ca.pem())?;
            machines.write_file(number, "key", ca.key().serialize_pem())?;
        }
        for number in ALL {
            revoke(machines, &ca, number, 99)?;
            machines.start_configured(number)?;
        }
        await_history(machines, "the members' files")?;
        admits(machines, 1, &CLIENTS)?;

        start_cache(machines, Setup::kv())?;
        machines.await_alarm(CACHE, Some("client certificates require TLS"))?;
        admits(machines, CACHE, &[])?;
        machines.kill_all([3, CACHE]);
        start_cache(machines, with_tls())?;
        machines.configure(3, &with_tls().file(3))?;
        machines.start_configured(3)?;
        [3, CACHE]
            .into_iter()
            .try_for_each(|number| admits(machines, number, &CLIENTS))?;

        [1, 2]
            .into_iter()
            .try_for_each(|number| revoke(machines, &ca, number, 7))?;
        (1..=CACHE).try_for_each(|number| admits(machines, number, &[8]))?;

        back_up(machines)?;
        restore(machines, with_tls())?;
        admits(machines, 1, &[8])?;
        machines.wipe(1)?;
        let (code, said) = machines.restore_into(1, &["--archive", ARCHIVE, "--restore-without-config"])?;
        ensure!(
            code == 1 && said.contains("would lack service.clientCaFile"),
            "{said}"
        );
        Ok(())
    })
}
