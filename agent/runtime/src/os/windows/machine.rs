//! Information about the machine and this process. The JSON has gopsutil's format, which Consul returns unchanged.

use super::clock;
use super::fs::DiskSpace;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::LazyLock;
use winsafe::{HKEY, HPROCESS, RegistryValue, co};

const BOOT_KEY: &str = r"SYSTEM\CurrentControlSet\Control\Session Manager\Memory Management\PrefetchParameters";
const PROCESSOR_KEY: &str = r"HARDWARE\DESCRIPTION\System\CentralProcessor\0";
const VERSION_KEY: &str = r"SOFTWARE\Microsoft\Windows NT\CurrentVersion";
const ID_KEY: &str = r"SOFTWARE\Microsoft\Cryptography";

/// Memory of this process in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OwnMemory {
    /// Heap and stacks, without mapped files.
    pub heap: u64,
    pub resident: u64,
}

pub(crate) fn own_memory() -> Option<OwnMemory> {
    let counters = HPROCESS::GetCurrentProcess().GetProcessMemoryInfo().ok()?;
    Some(OwnMemory { heap: counters.PrivateUsage as u64, resident: counters.WorkingSetSize as u64 })
}

pub fn host_name() -> String {
    gethostname::gethostname().to_string_lossy().into_owned()
}

/// An ID that changes with each boot. If Windows does not count boots, it is the minute of the boot, which also changes
/// when the date is set. That only makes the agent discard the stored results of its checks.
pub(crate) fn boot_id() -> String {
    static BOOT_ID: LazyLock<String> =
        LazyLock::new(|| exact_boot_id().unwrap_or_else(|| (boot_time() / 60).to_string()));
    BOOT_ID.clone()
}

/// As [`boot_id`], if nothing but a boot changes it.
pub fn exact_boot_id() -> Option<String> {
    registry(BOOT_KEY, "BootId")
}

/// When the machine booted, in seconds since 1970.
fn boot_time() -> u64 {
    clock::unix_ms().saturating_sub(winsafe::GetTickCount64()) / 1000
}

fn registry(key: &str, name: &str) -> Option<String> {
    match HKEY::LOCAL_MACHINE.RegGetValue(Some(key), Some(name), co::RRF::RT_ANY).ok()? {
        RegistryValue::Sz(text) => Some(text),
        RegistryValue::Dword(number) => Some(number.to_string()),
        _ => None,
    }
}

/// The response of `agent/host`.
pub fn host() -> Value {
    let memory = memory();
    let cpu = processors();
    let disk = disk();
    let missing = [("memory", &memory), ("cpu", &cpu), ("disk", &disk)].into_iter().filter(|(_, part)| part.is_none());
    let errors = Vec::from_iter(missing.map(|(name, _)| format!("{name}: the system does not report it")));

    let host = json!({
        "hostname": host_name(), "uptime": winsafe::GetTickCount64() / 1000, "bootTime": boot_time(),
        "os": "windows", "platform": registry(VERSION_KEY, "ProductName").unwrap_or_default(),
        "platformVersion": registry(VERSION_KEY, "CurrentBuildNumber").unwrap_or_default(),
        "kernelArch": std::env::consts::ARCH, "hostId": registry(ID_KEY, "MachineGuid").unwrap_or_default(),
    });
    json!({
        "Memory": memory, "CPU": cpu, "Host": host, "Disk": disk,
        "CollectionTime": clock::unix_ms() * 1_000_000,
        "Errors": (!errors.is_empty()).then_some(errors),
    })
}

fn usage(total: u64, free: u64) -> Value {
    let used = total.saturating_sub(free);
    json!({ "total": total, "free": free, "used": used, "usedPercent": used as f64 / total.max(1) as f64 * 100.0 })
}

fn memory() -> Option<Value> {
    let status = winsafe::GlobalMemoryStatusEx().ok()?;
    let mut memory = usage(status.ullTotalPhys, status.ullAvailPhys);
    memory["available"] = status.ullAvailPhys.into();
    Some(memory)
}

/// One object for all processors.
fn processors() -> Option<Value> {
    let cores = std::thread::available_parallelism().ok()?;
    Some(json!([{ "cpu": 0, "cores": cores, "modelName": registry(PROCESSOR_KEY, "ProcessorNameString")? }]))
}

fn disk() -> Option<Value> {
    let path = std::env::var("SystemDrive").ok()? + "\\";
    let space = DiskSpace::of(Path::new(&path))?;
    let mut disk = usage(space.total_bytes, space.free_bytes);
    disk["path"] = path.into();
    Some(disk)
}
