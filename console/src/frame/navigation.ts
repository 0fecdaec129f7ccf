// The views, in the groups and the order of the sidebar.
import type { FunctionComponent } from "preact";
import { Access } from "../views/access";
import { Audit } from "../views/audit";
import { Cells } from "../views/cells";
import { Cost } from "../views/cost";
import { Databases } from "../views/databases";
import { Drains } from "../views/drains";
import { EdgesView } from "../views/edges";
import { Endpoints } from "../views/endpoints";
import { Residency } from "../views/evacuations";
import { Incidents } from "../views/incidents";
import { Kubernetes } from "../views/kubernetes";
import { Observed } from "../views/observed";
import { Overview } from "../views/overview";
import { Probers } from "../views/probers";
import { Problems } from "../views/problems";
import { Readiness } from "../views/readiness";
import { Regions } from "../views/regions";
import { Rollouts } from "../views/rollouts";
import { Runbook } from "../views/runbook";
import { Runs } from "../views/runs";
import { Servers } from "../views/servers";
import { Services } from "../views/services";
import { Volumes } from "../views/volumes";
import { WhatIf } from "../views/what-if";
import { ICONS } from "./icons";

export interface View {
  /** The first segment of its address. */
  path: string;
  title: string;
  component: FunctionComponent;
  icon: string;
}

interface Group {
  title: string;
  views: View[];
}

export const GROUPS: Group[] = [
  {
    title: "Respond",
    views: [
      { path: "", title: "Overview", component: Overview, icon: ICONS.globe },
      { path: "problems", title: "Problems", component: Problems, icon: ICONS.warning },
      { path: "incidents", title: "Incidents", component: Incidents, icon: ICONS.pulse },
      { path: "runbooks", title: "Runbooks", component: Runbook, icon: ICONS.book },
    ],
  },
  {
    title: "Fleet",
    views: [
      { path: "services", title: "Services", component: Services, icon: ICONS.grid },
      { path: "regions", title: "Regions", component: Regions, icon: ICONS.pin },
      { path: "endpoints", title: "Endpoints", component: Endpoints, icon: ICONS.list },
      { path: "edges", title: "Edges and DNS", component: EdgesView, icon: ICONS.entry },
      { path: "databases", title: "Databases", component: Databases, icon: ICONS.cylinder },
      { path: "kubernetes", title: "Kubernetes", component: Kubernetes, icon: ICONS.wheel },
      { path: "volumes", title: "Volumes", component: Volumes, icon: ICONS.disk },
      { path: "runs", title: "Runs", component: Runs, icon: ICONS.calendar },
    ],
  },
  {
    title: "Operate",
    views: [
      { path: "observed", title: "Observed", component: Observed, icon: ICONS.magnifier },
      { path: "drains", title: "Drains", component: Drains, icon: ICONS.drop },
      { path: "residency", title: "Residency", component: Residency, icon: ICONS.flag },
      { path: "rollouts", title: "Rollouts", component: Rollouts, icon: ICONS.steps },
      { path: "readiness", title: "Readiness", component: Readiness, icon: ICONS.shield },
      { path: "what-if", title: "What-if", component: WhatIf, icon: ICONS.fork },
      { path: "cost", title: "Cost and carbon", component: Cost, icon: ICONS.bars },
      { path: "audit", title: "Audit", component: Audit, icon: ICONS.clock },
    ],
  },
  {
    title: "Control plane",
    views: [
      { path: "servers", title: "Servers", component: Servers, icon: ICONS.rack },
      { path: "probers", title: "Probers", component: Probers, icon: ICONS.eye },
      { path: "cells", title: "Cells", component: Cells, icon: ICONS.hexagon },
      { path: "access", title: "Access", component: Access, icon: ICONS.key },
    ],
  },
];

/** An unknown address shows the overview. */
export function viewAt(path: string): FunctionComponent {
  return GROUPS.flatMap((group) => group.views).find((view) => view.path === path)?.component ?? Overview;
}
